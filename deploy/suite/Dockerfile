# Stand-ins for the images `rust` and `postgres`, so that the suite `docker` needs no registry. It prepares the context.
# Debian's packages are only unpacked, so this does the little that their scripts would.
FROM cluster-suite/debian:bookworm AS debian
ENV PATH=/usr/local/bin:/usr/bin:/bin:/usr/lib/postgresql/15/bin
RUN printf 'root:x:0:0::/root:/bin/sh\npostgres:x:999:999::/var/lib/postgresql:/bin/sh\n' >/etc/passwd \
    && ln -s gcc /usr/bin/cc \
    && openssl req -x509 -newkey rsa:2048 -nodes -days 3650 -subj /CN=database -keyout /database.key -out /database.crt \
        -addext subjectAltName=DNS:database -addext basicConstraints=critical,CA:FALSE

FROM debian AS postgres
ENV PGDATA=/var/lib/postgresql/data
RUN install -d -o 999 -m 700 "$PGDATA" /var/run/postgresql && chown 999 /database.key
USER 999
STOPSIGNAL SIGINT
CMD set -e; \
    if [ ! -e "$PGDATA/PG_VERSION" ]; then \
        echo "$POSTGRES_PASSWORD" >/tmp/password; \
        initdb --no-sync --encoding=UTF8 --username="$POSTGRES_USER" --pwfile="${POSTGRES_PASSWORD_FILE:-/tmp/password}"; \
        echo "CREATE DATABASE $POSTGRES_USER" | postgres --single postgres; \
        echo 'host all all all scram-sha-256' >>"$PGDATA/pg_hba.conf"; \
    fi; \
    exec postgres -c listen_addresses='*' -c ssl=on -c ssl_cert_file=/database.crt -c ssl_key_file=/database.key

FROM debian AS rust
ENV CARGO_HOME=/usr/local/cargo
COPY toolchain /usr/local
COPY vendor /vendor
# The database's certificate stands for those of public authorities.
RUN cp /database.crt /etc/ssl/certs/ca-certificates.crt \
    && mkdir "$CARGO_HOME" \
    && printf 'source.crates-io.replace-with = "vendor"\nsource.vendor.directory = "/vendor"\n' >"$CARGO_HOME/config.toml"
