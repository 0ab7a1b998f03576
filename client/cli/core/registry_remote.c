/* See registry_remote.h. */
#include "registry_remote.h"

#include "server/model/instances/oci_rules.h"

#include <string.h>

enum { AUTHORITIES_BYTES_MAX = 64 << 10 };

bool registry_remote_is(const json_t *remote)
{
    return str_eq(json_text(remote, "protocol"), OCI_PROTOCOL);
}

const json_t *registry_remote_find(const struct cli *cli, const char *arg)
{
    const json_t *remote = json_object_getn(json_object_get(cli->remotes, "remotes"), arg, strcspn(arg, ":"));
    return registry_remote_is(remote) ? remote : NULL;
}

int registry_remote_check_url(const char *url, struct error *err)
{
    struct arena arena;
    struct oci_registry registry;
    arena_init(&arena);
    const int status = oci_registry_parse(url != NULL ? url : "", &arena, &registry, err);
    arena_clear(&arena);
    return status;
}

static int add_authorities(json_t *remote, const char *path, struct error *err)
{
    struct buf pem = {0};
    int status = file_read(path, AUTHORITIES_BYTES_MAX, &pem, err);
    if (status == STATUS_OK &&
        (pem.len == 0 || strstr(pem.data, "-----BEGIN CERTIFICATE-----") == NULL ||
         strstr(pem.data, "PRIVATE KEY") != NULL || json_object_set_new(remote, "ca", json_string(pem.data)) != 0)) {
        status = error_set(err, STATUS_INVALID_ARGUMENT, "--ca: %s must contain only certificates in PEM format", path);
    }
    buf_free(&pem);
    return status;
}

int registry_remote_add(struct cli *cli, const char *name, const char *url, struct error *err)
{
    if (registry_remote_check_url(url, err) != STATUS_OK) {
        return (int)err->code;
    }
    json_t *remote = json_pack("{s:s, s:s, s:b}", "addr", url, "protocol", OCI_PROTOCOL, "public", true);
    json_object_set_new(json_object_get(cli->remotes, "remotes"), name, remote);
    return cli_flag(cli, "registry-ca") != NULL ? add_authorities(remote, cli_flag(cli, "registry-ca"), err)
                                                : STATUS_OK;
}

void registry_remote_hide_credentials(struct cli *cli)
{
    struct arena arena;
    const char *name = NULL;
    json_t *remote = NULL;
    arena_init(&arena);
    json_object_foreach(json_object_get(cli->remotes, "remotes"), name, remote)
    {
        if (registry_remote_is(remote)) {
            json_object_set_new(remote, "addr",
                                json_string(url_without_credentials(json_text(remote, "addr"), &arena)));
        }
    }
    arena_clear(&arena);
}
