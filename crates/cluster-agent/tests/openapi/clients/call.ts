// Makes the calls of tests/it/generated_clients.rs with a TypeScript client: node call.js URL

import * as generated from "./generated";

// The little of Node.js that is used here, so that the check needs no package of types.
declare const process: { argv: string[]; stdin: unknown };
declare function require(name: "readline"): { createInterface(options: { input: unknown }): AsyncIterable<string> };

interface Call {
  tag: "read" | "service" | "operate";
  operation: string;
  path: [string, string][];
  parameters: Record<string, unknown>;
  model: string | null;
  body: unknown;
}

function camelCase(name: string): string {
  return name[0].toLowerCase() + name.slice(1).replace(/_(.)/g, (_, letter: string) => letter.toUpperCase());
}

async function refusal(error: unknown): Promise<generated.ErrorBody> {
  if (error instanceof generated.ResponseError) {
    return generated.ErrorBodyFromJSON(await error.response.json());
  }
  throw error;
}

async function main(): Promise<void> {
  const config = new generated.Configuration({ basePath: process.argv[2] });
  const apis = { read: generated.ReadApi, service: generated.ServiceApi, operate: generated.OperateApi };
  for await (const line of require("readline").createInterface({ input: process.stdin })) {
    const call: Call = JSON.parse(line);
    Object.assign(call.parameters, Object.fromEntries(call.path));
    if (call.model) {
      call.parameters[camelCase(call.model)] = Reflect.get(generated, `${call.model}FromJSON`)(call.body);
    }
    const api = new apis[call.tag](config);
    const answer: unknown = await Reflect.get(api, camelCase(call.operation)).call(api, call.parameters).catch(refusal);
    console.log(JSON.stringify(answer ?? null));
  }
}

void main();
