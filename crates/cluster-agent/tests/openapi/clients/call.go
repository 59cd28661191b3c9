// Makes the calls of tests/it/generated_clients.rs with a Go client: call URL
package main

import (
	"bufio"
	"context"
	"encoding/json"
	"log"
	"os"
	"reflect"
	"strings"

	"check/generated"
)

type call struct {
	Tag        string
	Operation  string
	Path       [][2]string
	Parameters map[string]json.RawMessage
	Model      string
	Body       json.RawMessage
}

func main() {
	config := generated.NewConfiguration()
	config.Servers[0].URL = os.Args[1]
	client := generated.NewAPIClient(config)
	for lines := bufio.NewScanner(os.Stdin); lines.Scan(); {
		var next call
		check(json.Unmarshal(lines.Bytes(), &next))
		check(json.NewEncoder(os.Stdout).Encode(next.execute(client)))
	}
}

func (c call) execute(client *generated.APIClient) any {
	api := reflect.ValueOf(client).Elem().FieldByName(pascalCase(c.Tag) + "API")
	operation := api.MethodByName(pascalCase(c.Operation))
	arguments := []reflect.Value{reflect.ValueOf(context.Background())}
	// A parameter in the path is an argument. All others have setters.
	for _, parameter := range c.Path {
		arguments = append(arguments, reflect.ValueOf(parameter[1]))
	}
	if c.Model != "" {
		c.Parameters[c.Model] = c.Body
	}
	request := operation.Call(arguments)[0]
	for name, value := range c.Parameters {
		setter := request.MethodByName(pascalCase(name))
		request = setter.Call([]reflect.Value{decode(value, setter.Type().In(0))})[0]
	}
	// The answer if there is one, the response, and the error.
	results := request.MethodByName("Execute").Call(nil)
	err, _ := results[len(results)-1].Interface().(error)
	if refusal, ok := err.(*generated.GenericOpenAPIError); ok && refusal.Model() != nil {
		return refusal.Model()
	}
	check(err)
	if len(results) < 3 {
		return nil
	}
	return results[0].Interface()
}

func decode(text json.RawMessage, into reflect.Type) reflect.Value {
	value := reflect.New(into)
	check(json.Unmarshal(text, value.Interface()))
	return value.Elem()
}

func pascalCase(name string) string {
	words := strings.Split(name, "_")
	for i, word := range words {
		words[i] = strings.ToUpper(word[:1]) + word[1:]
	}
	return strings.Join(words, "")
}

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}
