/* See registry_remote.h. */
#include "registry_remote.h"

#include "client/cli/core/command.h"
#include "proto/core/cleanup.h"
#include "proto/core/hint.h"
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
    struct oci_registry registry;
    AUTO(arena_clear) struct arena arena;
    arena_init(&arena);
    return oci_registry_parse(url != NULL ? url : "", &arena, &registry, err);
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

/* ---- images that are written as in Docker ---- */

#define HUB_REMOTE "docker"
#define HUB_HOST "docker.io" /* the registry of images that name none */

/* Returns the length of the HOST[:PORT] before the first slash, or 0. An alias such as "22.04/cloud" has none. */
static size_t host_length(const char *image)
{
    const size_t length = strcspn(image, "/"), name = strcspn(image, ":/");
    const bool has_port = name + 1 < length && name + 1 + strspn(image + name + 1, "0123456789") == length;
    const char *dot = memrchr(image, '.', name);
    const bool has_domain = dot != NULL && dot > image && dot[1] >= 'a' && dot[1] <= 'z';
    return image[length] == '/' && (has_port || (name == length && has_domain)) ? length : 0;
}

static const char *find_remote_of(const struct cli *cli, const char *host, struct arena *arena)
{
    const char *name = NULL;
    json_t *remote = NULL;
    json_object_foreach(json_object_get(cli->remotes, "remotes"), name, remote)
    {
        struct oci_registry registry;
        if (registry_remote_is(remote) &&
            oci_registry_parse(json_text(remote, "addr"), arena, &registry, ERROR_IGNORED) == STATUS_OK &&
            str_eq(registry.host, host) && *registry.prefix == '\0') {
            return name;
        }
    }
    return NULL;
}

char *registry_remote_advise(const struct cli *cli, const char *image)
{
    AUTO(arena_clear) struct arena arena;
    arena_init(&arena);
    const size_t length = host_length(image);
    const char *host = length > 0 ? arena_strndup(&arena, image, length) : HUB_HOST;
    const char *rest = length > 0 ? image + length + 1 : image;
    struct oci_reference reference;
    if (length == 0 && str_prefix(image, HUB_REMOTE ":")) {
        rest = image + strlen(HUB_REMOTE ":");
    }
    if ((length == 0 && strchr(image, ':') == NULL) ||
        oci_reference_parse(rest, &reference, ERROR_IGNORED) != STATUS_OK) {
        return NULL;
    }
    const char *remote = find_remote_of(cli, host, &arena);
    const char *subject = length > 0 ? "for an image of that registry" : "for an image of Docker Hub";
    if (remote != NULL) {
        return xasprintf("%s, use %s:%s", subject, remote, rest);
    }
    const bool is_address = host[0] >= '0' && host[0] <= '9';
    remote = is_address ? "registry" : arena_strndup(&arena, host, strcspn(host, ".:"));
    return xasprintf("%s, run \"%s remote add %s https://%s --protocol oci\" once, and use %s:%s", subject,
                     cli->program, remote, host, remote, rest);
}

bool registry_remote_hint(const struct cli *cli, const char *remote, struct error *err)
{
    const size_t length = strlen(remote);
    if (cli->command == NULL || !command_list_has("launch,init,rebuild,image copy,image info", cli->command->path) ||
        cli->argc == 0 || cli_switch(cli, "empty") || strncmp(cli->argv[0], remote, length) != 0 ||
        cli->argv[0][length] != ':') {
        return false;
    }
    AUTO(free_memory) char *advice = registry_remote_advise(cli, cli->argv[0]);
    if (advice != NULL) {
        error_hint(err, "\"%s remote list\" shows the remotes; %s", cli->program, advice);
    }
    return advice != NULL;
}
