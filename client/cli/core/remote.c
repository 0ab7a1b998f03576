/* Remotes: ~/.config/covey/config.yml (or $COVEY_CONF, as lxc also $LXD_CONF), the servers' pinned certificates in servercerts/<name>.crt, the own
 * client certificate in client.crt and client.key, made when first needed. Connections are opened once per command and remote. */
#include "client/cli/commands/commands.h"
#include "client/cli/core/call.h"
#include "client/cli/core/config_merge.h"
#include "client/cli/core/oidc_tokens.h"
#include "client/cli/core/output.h"
#include "client/cli/core/questions.h"
#include "client/cli/core/remote.h"
#include "client/cli/core/remote_members.h"
#include "server/lib/yaml/yaml_json.h"
#include "client/cli/core/rest.h"
#include "proto/core/hint.h"
#include "registry_remote.h"
#include <errno.h>
#include <fcntl.h>
#include <pwd.h>
#include <stdlib.h>
#include <string.h>
#include <sys/file.h>
#include <sys/stat.h>
#include <unistd.h>

enum { CONFIG_BYTES_MAX = 1 << 20, CONFIG_LOCK_MS = 60 * 1000, CERTIFICATE_TIMEOUT_MS = 10 * 1000 };

char *remote_config_path(const char *file)
{
    const char *dir = getenv("COVEY_CONF");
    if (!str_empty(dir))
        return xasprintf("%s/%s", dir, file);
    const char *base = getenv("XDG_CONFIG_HOME"), *home = getenv("HOME");
    if (!str_empty(base))
        return xasprintf("%s/covey/%s", base, file);
    const struct passwd *user = str_empty(home) ? getpwuid(getuid()) : NULL;
    if (user)
        home = user->pw_dir;
    return xasprintf("%s/.config/covey/%s", home ? home : "/root", file);
}

static int make_config_dir(struct error *err)
{
    char *dir = remote_config_path("servercerts");
    int status = dir_make(dir, 0700, err);
    free(dir);
    return status;
}

static int read_config(json_t **out, struct error *err)
{
    char *path = remote_config_path("config.yml");
    struct buf text = {0};
    int status = file_read(path, CONFIG_BYTES_MAX, &text, err);
    if (status == STATUS_NOT_FOUND) {
        *out = json_pack("{s:s,s:{}}", "default-remote", "local", "remotes");
        status = STATUS_OK;
    } else if (!status) {
        *out = yaml_parse(text.data ? text.data : "", text.len, false, err);
        if (!json_is_object(*out) || !json_is_object(json_object_get(*out, "remotes"))) {
            json_decref(*out);
            *out = NULL;
            status = error_set(err, STATUS_INVALID_ARGUMENT, "%s: expected the keys default-remote and remotes", path);
        }
    }
    buf_free(&text);
    free(path);
    return status;
}

static json_t *as_loaded; /* cli->remotes without this command's unsaved changes */

static int load(struct cli *cli, struct error *err)
{
    if (cli->remotes)
        return STATUS_OK;
    const int status = read_config(&cli->remotes, err);
    json_decref(as_loaded);
    as_loaded = json_deep_copy(cli->remotes);
    return status;
}

/* Another command may have changed the file since it was loaded. */
static int save(struct cli *cli, struct error *err)
{
    int status = make_config_dir(err);
    if (status)
        return status;
    struct buf text = {0};
    json_t *current = NULL;
    char *path = remote_config_path("config.yml"), *directory = remote_config_path(".");
    const int lock = open(directory, O_RDONLY | O_DIRECTORY | O_CLOEXEC);
    for (const int64_t until_ms = time_mono_ms() + CONFIG_LOCK_MS; !status && flock(lock, LOCK_EX | LOCK_NB) < 0 && errno == EWOULDBLOCK; usleep(10 * 1000))
        if (time_mono_ms() >= until_ms) /* a file system without locks gives another error, and is written without one */
            status = error_set(err, STATUS_UNAVAILABLE, "Another command is writing %s", path);
    status = status ? status : read_config(&current, err);
    if (!status) {
        config_merge(current, as_loaded, cli->remotes);
        yaml_write(current, &text);
        status = file_write_atomic(path, text.data, text.len, 0600, err);
    }
    if (!status) {
        json_decref(as_loaded);
        as_loaded = json_deep_copy(cli->remotes);
    }
    if (lock >= 0)
        close(lock);
    json_decref(current);
    free(directory);
    free(path);
    buf_free(&text);
    return status;
}

int remote_identity(struct identity *identity, struct error *err)
{
    int status = make_config_dir(err);
    if (status)
        return status;
    char *cert = remote_config_path("client.crt"), *key = remote_config_path("client.key");
    char host[256] = "";
    (void)gethostname(host, sizeof(host) - 1); /* only a label */
    const struct passwd *user = getpwuid(getuid());
    char *name = xasprintf("%s@%s", user ? user->pw_name : "client", host);
    status = identity_load_or_create(cert, key, name, identity, err);
    free(name);
    free(cert);
    free(key);
    return status;
}

const char *cli_state_dir(const struct cli *cli)
{
    const char *dir = cli_flag(cli, "dir");
    bool other_name = strcmp(cli->program, "covey") != 0;
    if (str_empty(dir) && other_name)
        dir = getenv("LXD_DIR");
    if (str_empty(dir) && other_name)
        dir = getenv("INCUS_DIR");
    if (str_empty(dir))
        dir = getenv("COVEY_DIR");
    return str_empty(dir) ? "/var/lib/covey" : dir;
}

/* Servers that everybody can use, as lxc knows them; a remote of the same name in the configuration counts instead. */
static const struct {
    const char *name, *url;
} public_servers[] = {{"images", "https://images.linuxcontainers.org"},
                      {"ubuntu", "https://cloud-images.ubuntu.com/releases"},
                      {"ubuntu-daily", "https://cloud-images.ubuntu.com/daily"}};
enum { PUBLIC_SERVERS = sizeof(public_servers) / sizeof(*public_servers) };

static const char *public_url(const json_t *remotes, const char *name)
{
    const json_t *remote = json_object_get(json_object_get(remotes, "remotes"), name);
    if (remote)
        return str_eq(json_text(remote, "protocol"), "simplestreams") || registry_remote_is(remote) ? json_text(remote, "addr") : NULL;
    for (size_t i = 0; i < PUBLIC_SERVERS; i++)
        if (strcmp(public_servers[i].name, name) == 0)
            return public_servers[i].url;
    return NULL;
}

const char *remote_image_server(struct cli *cli, const char *arg)
{
    const char *colon = arg ? strchr(arg, ':') : NULL;
    if (!colon || load(cli, ERROR_IGNORED))
        return NULL;
    char *name = xasprintf("%.*s", (int)(colon - arg), arg);
    const char *url = public_url(cli->remotes, name);
    free(name);
    return url;
}

/* The certificate that a remote must have, PEM. */
static int pinned_certificate(const char *name, struct buf *pem, struct error *err)
{
    char *file = xasprintf("servercerts/%s.crt", name);
    char *path = remote_config_path(file);
    int status = file_read(path, CONFIG_BYTES_MAX, pem, err);
    if (!pem->data)
        buf_puts(pem, "");
    free(path);
    free(file);
    return status;
}

#define PROXY_HINT "a proxy in front of it must pass TCP connections on without ending TLS"

static bool is_public(const json_t *remote) { return json_is_true(json_object_get(remote, "public")); }
static bool uses_oidc(const json_t *remote) { return str_eq(json_text(remote, "auth_type"), "oidc"); }

static int pinned_fingerprint(const char *name, char fingerprint[FINGERPRINT_SIZE], struct error *err)
{
    struct buf pem = {0};
    const int status = pinned_certificate(name, &pem, err) == STATUS_OK ? cert_fingerprint(pem.data, fingerprint, err) : (int)err->code;
    buf_free(&pem);
    return status;
}

static int connect_remote(struct cli *cli, const char *name, struct covey_client **client, struct error *err)
{
    const json_t *remote = json_object_get(json_object_get(cli->remotes, "remotes"), name);
    if (registry_remote_is(remote))
        return error_set(err, STATUS_INVALID_ARGUMENT, "The remote \"%s\" is a registry: its images can only be copied or launched", name);
    if (public_url(cli->remotes, name))
        return error_set(err, STATUS_INVALID_ARGUMENT, "The remote \"%s\" is a public image server: its images can only be listed, copied or launched", name);
    if (!remote) {
        error_set(err, STATUS_NOT_FOUND, "The remote \"%s\" doesn't exist", name);
        if (registry_remote_hint(cli, name, err))
            return (int)err->code;
        if (cli->command != NULL && str_eq(cli->command->path, "copy"))
            return error_hint(err, "\"%s remote list\" shows the remotes; to copy files, use \"%s file push\" or \"%s file pull\"", cli->program, cli->program, cli->program);
        return cli->command != NULL && str_prefix(cli->command->path, "file ")
                   ? error_hint(err, "for a file in an instance, use %s/<path> without a colon", name)
                   : error_hint(err, "\"%s remote list\" shows the remotes", cli->program);
    }
    if (str_eq(json_text(remote, "protocol"), "rest"))
        return error_set(err, STATUS_FAILED_PRECONDITION,
                         "The remote \"%s\" is an LXD or Incus server: only \"admin migrate-from\" and \"query\" can use it; if it is covey, " PROXY_HINT, name);
    char fingerprint[FINGERPRINT_SIZE];
    if (pinned_fingerprint(name, fingerprint, err) != STATUS_OK)
        return (int)err->code;
    if (uses_oidc(remote)) {
        *client = oidc_tokens_connect(&(struct oidc_remote){name, json_text(remote, "addr"), fingerprint});
        return STATUS_OK;
    }
    struct identity identity = {0};
    if (remote_identity(&identity, err) != STATUS_OK)
        return (int)err->code;
    *client = remote_members_connect(json_text(remote, "addr"), fingerprint, &identity);
    identity_free(&identity);
    return STATUS_OK;
}

int remote_tokens(struct cli *cli, const char *name, struct covey_token_source *source, struct error *err)
{
    *source = (struct covey_token_source){0};
    if (str_empty(name))
        name = json_text(cli->remotes, "default-remote");
    const json_t *remote = json_object_get(json_object_get(cli->remotes, "remotes"), name);
    char fingerprint[FINGERPRINT_SIZE];
    if (!uses_oidc(remote))
        return STATUS_OK;
    if (pinned_fingerprint(name, fingerprint, err) != STATUS_OK)
        return (int)err->code;
    *source = oidc_tokens_open(&(struct oidc_remote){name, json_text(remote, "addr"), fingerprint});
    return STATUS_OK;
}

int remote_address(struct cli *cli, const char *name, char **address, struct buf *certificate, struct error *err)
{
    *address = NULL;
    int status = load(cli, err);
    if (status)
        return status;
    if (str_empty(name))
        name = json_text(cli->remotes, "default-remote");
    if (cli_switch(cli, "force-local") || str_empty(name) || strcmp(name, "local") == 0)
        return STATUS_OK;
    const json_t *remote = json_object_get(json_object_get(cli->remotes, "remotes"), name);
    if (!remote || public_url(cli->remotes, name))
        return error_set(err, STATUS_NOT_FOUND, "The remote \"%s\" doesn't exist, or is a public image server", name);
    status = pinned_certificate(name, certificate, err);
    if (!status)
        *address = xstrdup(json_text(remote, "addr"));
    return status;
}

int remote_member_address(struct cli *cli, const char *name, char **address, struct buf *certificate, struct error *err)
{
    struct covey_client *client;
    const int status = remote_address(cli, name, address, certificate, err);
    /* LXD and Incus servers are refused, and keep their address. */
    if (!status && *address && cli_connect(cli, name, &client, ERROR_IGNORED) == STATUS_OK) {
        free(*address);
        *address = xstrdup(client_address(client));
    }
    return status;
}

/* ---- aliases ---- */

const json_t *remote_aliases(struct cli *cli)
{
    return load(cli, ERROR_IGNORED) ? NULL : json_object_get(cli->remotes, "aliases");
}

int remote_set_alias(struct cli *cli, const char *name, const char *value, struct error *err)
{
    int status = load(cli, err);
    if (status)
        return status;
    if (!json_is_object(json_object_get(cli->remotes, "aliases")))
        json_object_set_new(cli->remotes, "aliases", json_object());
    json_t *aliases = json_object_get(cli->remotes, "aliases");
    if (value)
        json_object_set_new(aliases, name, json_string(value));
    else
        (void)json_object_del(aliases, name);
    return save(cli, err);
}

/* A computer that has only the client needs its remote in every command, until that is the default. */
static void hint_at_remotes(const struct cli *cli, struct error *err)
{
    const char *name;
    json_t *remote;
    if (cli_switch(cli, "force-local") || access(cli_state_dir(cli), F_OK) == 0)
        return;
    json_object_foreach(json_object_get(cli->remotes, "remotes"), name, remote)
    {
        if (str_eq(json_text(remote, "protocol"), "grpc") && !is_public(remote)) {
            error_hint(err, "to use the remote %s by default, run \"%s remote switch %s\"", name, cli->program, name);
            return;
        }
    }
}

int cli_connect(struct cli *cli, const char *remote, struct covey_client **client, struct error *err)
{
    *client = NULL;
    int status = load(cli, err);
    if (status)
        return status;
    if (str_empty(remote))
        remote = json_text(cli->remotes, "default-remote");
    if (cli_switch(cli, "force-local") || str_empty(remote))
        remote = "local";
    for (size_t i = 0; i < cli->connection_count; i++)
        if (strcmp(cli->connections[i].remote, remote) == 0) {
            *client = cli->connections[i].client;
            return STATUS_OK;
        }
    if (cli->connection_count == CLI_REMOTES_MAX)
        return error_set(err, STATUS_RESOURCE_EXHAUSTED, "more than %d remotes in one command", CLI_REMOTES_MAX);
    status = strcmp(remote, "local") == 0 ? client_connect_local(cli_state_dir(cli), client, err) : connect_remote(cli, remote, client, err);
    if (status == STATUS_UNAVAILABLE && str_eq(remote, "local") && str_eq(json_text(cli->remotes, "default-remote"), "local"))
        hint_at_remotes(cli, err);
    if (status)
        return status;
    cli->connections[cli->connection_count++] = (struct cli_connection){xstrdup(remote), *client};
    return STATUS_OK;
}

int cli_local(struct cli *cli, struct covey_client **client, struct error *err) { return cli_connect(cli, "local", client, err); }

int cli_resolve(struct cli *cli, const char *arg, struct covey_client **client, char **name, struct error *err)
{
    if (name)
        *name = NULL;
    const char *colon = arg ? strchr(arg, ':') : NULL;
    char *remote = colon ? xasprintf("%.*s", (int)(colon - arg), arg) : NULL;
    int status = cli_connect(cli, remote, client, err);
    free(remote);
    if (!status && name)
        *name = xstrdup(colon ? colon + 1 : arg ? arg : "");
    return status;
}

static const char *remote_of(const struct cli *cli, const struct covey_client *client)
{
    for (size_t i = 0; i < cli->connection_count; i++)
        if (cli->connections[i].client == client)
            return cli->connections[i].remote;
    return "";
}

int remote_reach(struct cli *cli, struct covey_client *client, char **url, char **certificate, struct error *err)
{
    const json_t *remote = json_object_get(json_object_get(cli->remotes, "remotes"), remote_of(cli, client));
    json_t *server;
    *url = *certificate = NULL;
    /* --target may name a member of the other server. */
    int status = client_call(client, "Server/GetServer", json_object(), &server, err);
    if (status)
        return status;
    const json_t *environment = json_object_get(server, "environment");
    const char *address = remote ? client_address(client) : json_string_value(json_array_get(json_object_get(environment, "addresses"), 0));
    if (str_empty(address)) {
        status = error_set(err, STATUS_FAILED_PRECONDITION, "The source server is not listening on the network");
    } else {
        *url = xasprintf("https://%s", address);
        struct buf pem = {0};
        if (is_public(remote)) /* it tells an untrusted client nothing */
            status = pinned_certificate(remote_of(cli, client), &pem, err);
        *certificate = xstrdup(pem.data ? pem.data : json_text(environment, "certificate"));
        buf_free(&pem);
    }
    json_decref(server);
    return status;
}

bool remote_is_public(const struct cli *cli, const struct covey_client *client)
{
    return is_public(json_object_get(json_object_get(cli->remotes, "remotes"), remote_of(cli, client)));
}

const char *cli_project(const struct cli *cli, const struct covey_client *client)
{
    if (client && cli->other_project.client == client)
        return cli->other_project.name;
    const char *flag = cli_flag(cli, "project");
    if (flag || cli_switch(cli, "all-projects")) /* the chosen one does not matter then */
        return flag ? flag : "";
    const char *chosen = json_text(json_object_get(cli->remotes, "projects"), remote_of(cli, client));
    if (*chosen && strcmp(chosen, "default") != 0) /* "default" would filter lists of what is in no project */
        return chosen;
    for (size_t i = 0; i < cli->connection_count; i++) /* earlier releases have stored no project for a certificate */
        if (cli->connections[i].client == client)
            return client_sole_project(cli->connections[i].client);
    return "";
}

int remote_choose_project(struct cli *cli, const struct covey_client *client, const char *project, struct error *err)
{
    if (!json_is_object(json_object_get(cli->remotes, "projects")))
        json_object_set_new(cli->remotes, "projects", json_object());
    json_object_set_new(json_object_get(cli->remotes, "projects"), remote_of(cli, client), json_string(project));
    return save(cli, err);
}

/* For texts: the remote that `arg` names. Valid as long as the configuration is. */
const char *cli_remote_name(struct cli *cli, const char *arg)
{
    const char *colon = arg ? strchr(arg, ':') : NULL;
    for (size_t i = 0; colon && i < cli->connection_count; i++)
        if (strlen(cli->connections[i].remote) == (size_t)(colon - arg) && strncmp(cli->connections[i].remote, arg, (size_t)(colon - arg)) == 0)
            return cli->connections[i].remote;
    const char *name = json_text(cli->remotes, "default-remote");
    return *name ? name : "local";
}

void cli_close(struct cli *cli)
{
    for (size_t i = 0; i < cli->connection_count; i++) {
        covey_close(cli->connections[i].client);
        free(cli->connections[i].remote);
    }
    cli->connection_count = 0;
    json_decref(cli->remotes);
    cli->remotes = NULL;
    free(cli->flags);
    free(cli->argv);
    cli->flags = NULL;
    cli->argv = NULL;
}

json_t *remote_names(struct cli *cli)
{
    json_t *names = json_array();
    struct error e = ERROR_INIT;
    json_array_append_new(names, json_string("local"));
    const char *name;
    json_t *remote;
    if (!load(cli, &e))
        json_object_foreach(json_object_get(cli->remotes, "remotes"), name, remote) json_array_append_new(names, json_string(name));
    return names;
}

static const char *const default_port = "8443";

char *address_canonical(const char *address)
{
    const char *colon = strrchr(address, ':');
    size_t len = strlen(address);
    if (!len)
        return xstrdup("");
    if (address[0] == '[') {
        const char *end = strchr(address, ']');
        if (end && !end[1])
            return xasprintf("%s:%s", address, default_port);
        return end && strcmp(end, "]:") == 0 ? xasprintf("%s%s", address, default_port) : xstrdup(address);
    }
    if (!colon)
        return xasprintf("%s:%s", address, default_port);
    if (strchr(address, ':') != colon)
        return xasprintf("[%s]:%s", address, default_port);
    return colon[1] ? xstrdup(address) : xasprintf("%s%s", address, default_port);
}

/* ---- remote add ---- */

static bool remote_name_valid(const char *name)
{
    for (const char *c = name; *c; c++)
        if (*c == ':' || *c == '/' || *c <= ' ')
            return false;
    return *name && strcmp(name, "local") != 0 && name[0] != '.';
}

/* Decides whether the certificate that the server shows is the right one. */
static int accept_certificate(struct cli *cli, const char *address, const char *fingerprint, const json_t *token, struct error *err)
{
    if (token) {
        if (strcmp(json_text(token, "fingerprint"), fingerprint) != 0)
            return error_set(err, STATUS_FAILED_PRECONDITION, "Certificate fingerprint mismatch between certificate token and server \"%s\"", address);
        return STATUS_OK;
    }
    printf("Certificate fingerprint: %s\n", fingerprint);
    if (cli_switch(cli, "accept-certificate"))
        return STATUS_OK;
    char *answer;
    int status = cli_ask(cli, "ok (y/n/[fingerprint])? ", NULL, &answer, err);
    if (status)
        return status;
    bool yes = false;
    if (parse_bool(answer, &yes))
        yes = strcmp(answer, "y") == 0 || strcmp(answer, "Y") == 0 || strcmp(answer, fingerprint) == 0;
    free(answer);
    return yes ? STATUS_OK : error_set(err, STATUS_CANCELLED, "Server certificate NACKed by user");
}

/* A server that is being added. LXD and Incus have only the REST API, and `rest` is set for them. */
struct new_server {
    struct covey_client *client;
    struct rest *rest;
    bool offers_oidc, uses_oidc;
    bool is_public; /* it does not trust us, and serves only its public images */
};

static int is_trusted(struct new_server *server, bool *trusted, struct error *err)
{
    json_t *reply = NULL;
    int status = server->rest ? rest_call(server->rest, NULL, "/1.0", NULL, &reply, err) : client_call(server->client, "Server/GetServer", NULL, &reply, err);
    *trusted = str_eq(json_text(server->rest ? json_object_get(reply, "metadata") : reply, "auth"), "trusted");
    const json_t *methods = json_object_get(reply, "auth_methods"); /* never found in a REST response */
    for (size_t i = 0; i < json_array_size(methods); i++)
        server->offers_oidc = server->offers_oidc || str_eq(json_string_value(json_array_get(methods, i)), "oidc");
    json_decref(reply);
    return status;
}

static int request_trust(const struct new_server *server, const char *secret, struct error *err)
{
    json_t *token = token_decode_trust(secret), *request = json_pack("{s:s,s:s}", "type", token && !server->rest ? "" : "client", "password", secret);
    if (token && server->rest) /* Incus reads this field */
        json_object_set_new(request, "trust_token", json_string(secret));
    const bool is_token = token != NULL;
    json_decref(token);
    int status = server->rest ? rest_call(server->rest, "POST", "/1.0/certificates", request, NULL, err)
                              : client_call(server->client, "Certificates/CreateCertificate", request, NULL, err);
    if (status == STATUS_PERMISSION_DENIED && is_token)
        error_hint(err, "the token may have been used or revoked, or have expired, so ask for a new one");
    return status == STATUS_ALREADY_EXISTS ? STATUS_OK : status;
}

/* Makes the server trust our certificate, unless it does already, or sets `uses_oidc`. */
static int log_in(struct cli *cli, struct new_server *server, const char *address, const char *pem, const char *secret, struct error *err)
{
    bool trusted;
    int status = is_trusted(server, &trusted, err);
    if (status == STATUS_UNIMPLEMENTED) { /* an HTTP server without the gRPC API */
        server->rest = rest_open_address(address, pem, err);
        status = server->rest ? is_trusted(server, &trusted, err) : (int)err->code;
    }
    if (cli_switch(cli, "public") && str_empty(secret) && !cli_flag(cli, "auth-type")) {
        server->is_public = !trusted;
        return status;
    }
    const char *wanted = cli_flag(cli, "auth-type");
    const bool needs_oidc = wanted ? str_eq(wanted, "oidc") : !status && !trusted && str_empty(secret);
    if (!status && server->rest && needs_oidc && rest_call(server->rest, NULL, "/1.0/auth/oidc", NULL, NULL, ERROR_IGNORED) == STATUS_OK)
        return error_set(err, STATUS_FAILED_PRECONDITION, "This covey server answers REST but not gRPC; " PROXY_HINT);
    if (!status && str_eq(wanted, "oidc") && !server->offers_oidc)
        return error_set(err, STATUS_FAILED_PRECONDITION, server->rest ? "OIDC logins require a covey server" : "Authentication type 'oidc' not supported by server");
    server->uses_oidc = server->offers_oidc && (wanted ? str_eq(wanted, "oidc") : !trusted && str_empty(secret));
    if (status || trusted || server->uses_oidc)
        return status;
    char *asked = NULL;
    if (str_empty(secret) && cli_ask_password(cli, "Trust password (or token): ", &asked, err))
        return (int)err->code;
    status = request_trust(server, asked ? asked : secret, err);
    free(asked);
    if (status || is_trusted(server, &trusted, err))
        return (int)err->code;
    return trusted ? STATUS_OK : error_set(err, STATUS_PERMISSION_DENIED, "Server doesn't trust us after authentication");
}

/* A client that cannot see the default project starts in another one. */
static void choose_first_project(struct cli *cli, const char *remote, const json_t *identity)
{
    const json_t *projects = json_object_get(identity, "projects");
    json_t *project = json_array_get(projects, 0);
    for (size_t i = 0; i < json_array_size(projects); i++)
        if (str_eq(json_string_value(json_array_get(projects, i)), "default"))
            project = NULL;
    if (project) {
        if (!json_is_object(json_object_get(cli->remotes, "projects")))
            json_object_set_new(cli->remotes, "projects", json_object());
        json_object_set(json_object_get(cli->remotes, "projects"), remote, project);
        cli_say(cli, "Using the project %s\n", json_string_value(project));
    }
}

/* The call also stores the members' addresses. The token is used up, so a failure must not lose the remote. */
static void finish_tls_login(struct cli *cli, const char *name, struct covey_client *client)
{
    json_t *identity = NULL;
    if (client_call(client, "Logins/GetIdentity", NULL, &identity, ERROR_IGNORED) == STATUS_OK)
        choose_first_project(cli, name, identity);
    json_decref(identity);
    covey_close(client);
}

/* Logs in, and tries the token. */
static int log_in_with_oidc(struct cli *cli, const struct oidc_remote *remote, struct error *err)
{
    if (oidc_tokens_log_in(remote, err) != STATUS_OK)
        return (int)err->code;
    struct covey_client *client = oidc_tokens_connect(remote);
    json_t *identity = NULL;
    const int status = client_call(client, "Logins/GetIdentity", NULL, &identity, err);
    covey_close(client);
    if (status) {
        (void)oidc_tokens_move(remote->name, NULL, ERROR_IGNORED); /* the first error matters more */
        return status;
    }
    cli_say(cli, "Logged in to %s as %s\n", remote->name, json_text(identity, "name"));
    choose_first_project(cli, remote->name, identity);
    json_decref(identity);
    return STATUS_OK;
}

/* Tries one address; on success the certificate is pinned and the remote saved. */
static int add_address(struct cli *cli, const char *name, const char *address, const char *secret, const json_t *token, struct error *err)
{
    char *pem;
    char fingerprint[FINGERPRINT_SIZE];
    int status = client_server_certificate(address, CERTIFICATE_TIMEOUT_MS, &pem, fingerprint, err);
    if (status)
        return status == STATUS_UNAVAILABLE ? error_hint(err, "if the server is running, " PROXY_HINT) : status;
    status = accept_certificate(cli, address, fingerprint, token, err);
    struct identity identity = {0};
    struct new_server server = {0};
    if (!status)
        status = remote_identity(&identity, err);
    if (!status) {
        server.client = client_connect_tls(address, fingerprint, &identity);
        status = log_in(cli, &server, address, pem, secret, err);
        covey_close(server.client);
    }
    if (!status && server.uses_oidc)
        status = log_in_with_oidc(cli, &(struct oidc_remote){name, address, fingerprint}, err);
    else if (!status && !server.rest && !server.is_public)
        finish_tls_login(cli, name, remote_members_connect(address, fingerprint, &identity));
    if (!status) {
        char *file = xasprintf("servercerts/%s.crt", name);
        char *path = remote_config_path(file);
        status = file_write_atomic(path, pem, strlen(pem), 0600, err);
        free(path);
        free(file);
    }
    if (!status) {
        json_object_set_new(json_object_get(cli->remotes, "remotes"), name,
                            json_pack("{s:s,s:s,s:s*}", "addr", address, "protocol", server.rest ? "rest" : "grpc", "auth_type", server.uses_oidc ? "oidc" : NULL));
        if (server.is_public)
            json_object_set_new(json_object_get(json_object_get(cli->remotes, "remotes"), name), "public", json_true());
        status = save(cli, err);
    }
    rest_close(server.rest);
    identity_free(&identity);
    free(pem);
    return status;
}

/* "host", "host:port", or a URL as `lxc remote list` shows them. */
static char *server_address(const char *where)
{
    const size_t scheme = str_prefix(where, "https://") ? strlen("https://") : 0;
    char *host = xasprintf("%.*s", (int)strcspn(where + scheme, "/"), where + scheme);
    char *address = address_canonical(scheme ? host : where);
    free(host);
    return address;
}

int run_remote_add(struct cli *cli, struct error *err)
{
    int status = load(cli, err);
    if (status)
        return status;
    const char *name = cli->argv[0], *where = cli->argc > 1 ? cli->argv[1] : NULL;
    const char *secret = cli_flag(cli, "token") ? cli_flag(cli, "token") : cli_flag(cli, "password");
    if (!remote_name_valid(name))
        return error_set(err, STATUS_INVALID_ARGUMENT, "Invalid remote name \"%s\"", name);
    if (json_object_get(json_object_get(cli->remotes, "remotes"), name))
        return error_set(err, STATUS_ALREADY_EXISTS, "Remote %s already exists", name);
    if (cli_flag(cli, "protocol") && strcmp(cli_flag(cli, "protocol"), "simplestreams") == 0) {
        if (!where || !str_prefix(where, "https://"))
            return error_set(err, STATUS_INVALID_ARGUMENT, "Only https URLs are supported for simplestreams");
        json_object_set_new(json_object_get(cli->remotes, "remotes"), name, json_pack("{s:s,s:s,s:b}", "addr", where, "protocol", "simplestreams", "public", 1));
        return save(cli, err);
    }
    const char *protocol = cli_flag(cli, "protocol");
    if (str_eq(protocol, "oci"))
        return registry_remote_add(cli, name, where, err) == STATUS_OK ? save(cli, err) : (int)err->code;
    if (cli_flag(cli, "registry-ca"))
        return error_set(err, STATUS_INVALID_ARGUMENT, "--ca needs --protocol=oci");
    if (protocol && !str_eq(protocol, "grpc") && !str_eq(protocol, "lxd") && !str_eq(protocol, "incus"))
        return error_choice(err, "grpc lxd incus simplestreams oci", "Invalid protocol: %s", protocol);
    if (cli_flag(cli, "auth-type") && !str_eq(cli_flag(cli, "auth-type"), "tls") && !str_eq(cli_flag(cli, "auth-type"), "oidc"))
        return error_choice(err, "tls oidc", "Authentication type '%s' not supported by server", cli_flag(cli, "auth-type"));
    json_t *token = where ? token_decode_trust(where) : NULL;
    if (token) {
        secret = where;
        where = NULL;
    } else if (cli_flag(cli, "token") && !(token = token_decode_trust(cli_flag(cli, "token")))) {
        return error_set(err, STATUS_INVALID_ARGUMENT, "Invalid certificate add token");
    }
    if (where || !token) {
        char *address = server_address(where ? where : name);
        status = add_address(cli, name, address, secret, token, err);
        free(address);
    } else {
        size_t index;
        const json_t *address;
        status = STATUS_UNAVAILABLE;
        json_array_foreach(json_object_get(token, "addresses"), index, address)
        {
            if (status == STATUS_UNAVAILABLE || status == STATUS_DEADLINE_EXCEEDED)
                status = add_address(cli, name, json_string_value(address), secret, token, err);
        }
    }
    json_decref(token);
    const json_t *added = json_object_get(json_object_get(cli->remotes, "remotes"), name);
    if (!status && !uses_oidc(added) && !is_public(added))
        cli_say(cli, "Client certificate now trusted by server: %s\n", name);
    return status;
}

int run_remote_list(struct cli *cli, struct error *err)
{
    int status = load(cli, err);
    if (status)
        return status;
    static const char *const headers[] = {"NAME", "URL", "PROTOCOL", "AUTH TYPE", "PUBLIC"};
    struct table table;
    table_init(&table, headers, 5);
    const char *chosen = json_text(cli->remotes, "default-remote"), *name;
    json_t *remote;
    char *unix_url = xasprintf("unix://%s/grpc.socket", cli_state_dir(cli));
    table_add(&table, strcmp(chosen, "local") == 0 ? "local (current)" : "local", unix_url, "grpc", "file access", "NO");
    free(unix_url);
    registry_remote_hide_credentials(cli);
    json_object_foreach(json_object_get(cli->remotes, "remotes"), name, remote)
    {
        char *shown = xasprintf("%s%s", name, strcmp(name, chosen) == 0 ? " (current)" : "");
        const bool stream = public_url(cli->remotes, name) != NULL;
        table_add(&table, shown, json_text(remote, "addr"), stream || str_eq(json_text(remote, "protocol"), "rest") ? json_text(remote, "protocol") : "grpc", stream || is_public(remote) ? "none" : uses_oidc(remote) ? "oidc" : "tls", stream || is_public(remote) ? "YES" : "NO");
        free(shown);
    }
    for (size_t i = 0; i < PUBLIC_SERVERS; i++)
        if (!json_object_get(json_object_get(cli->remotes, "remotes"), public_servers[i].name))
            table_add(&table, public_servers[i].name, public_servers[i].url, "simplestreams", "none", "YES");
    return cli_list_end(cli, &table, cli->remotes, err);
}

static int no_remote(const struct cli *cli, const char *name, struct error *err)
{
    return public_url(cli->remotes, name)
               ? error_set(err, STATUS_INVALID_ARGUMENT, "Remote %s is built in and cannot be modified; `covey remote add` with the same name overrides it", name)
               : error_set(err, STATUS_NOT_FOUND, "Remote %s doesn't exist", name);
}

int run_remote_remove(struct cli *cli, struct error *err)
{
    int status = load(cli, err);
    if (status)
        return status;
    const char *name = cli->argv[0];
    if (strcmp(name, "local") == 0)
        return error_set(err, STATUS_INVALID_ARGUMENT, "Remote local is static and cannot be modified");
    if (strcmp(json_text(cli->remotes, "default-remote"), name) == 0)
        return error_set(err, STATUS_FAILED_PRECONDITION, "Can't remove the default remote");
    if (json_object_del(json_object_get(cli->remotes, "remotes"), name))
        return no_remote(cli, name, err);
    (void)json_object_del(json_object_get(cli->remotes, "projects"), name); /* most have none */
    char *file = xasprintf("servercerts/%s.crt", name);
    char *path = remote_config_path(file);
    if (unlink(path) && errno != ENOENT)
        status = error_errno(err, errno, "cannot remove %s", path);
    free(path);
    free(file);
    return status || oidc_tokens_move(name, NULL, err) ? (int)err->code : save(cli, err);
}

int run_remote_set_default(struct cli *cli, struct error *err)
{
    int status = load(cli, err);
    if (status)
        return status;
    const char *name = cli->argv[0];
    if (strcmp(name, "local") != 0 && !json_object_get(json_object_get(cli->remotes, "remotes"), name))
        return error_set(err, STATUS_NOT_FOUND, "Remote %s doesn't exist", name);
    json_object_set_new(cli->remotes, "default-remote", json_string(name));
    return save(cli, err);
}

int run_remote_get_default(struct cli *cli, struct error *err)
{
    int status = load(cli, err);
    if (!status)
        printf("%s\n", json_text(cli->remotes, "default-remote"));
    return status;
}

/* The remote's entry; `local` has none. */
static json_t *entry(struct cli *cli, const char *name, struct error *err)
{
    if (load(cli, err))
        return NULL;
    json_t *remote = json_object_get(json_object_get(cli->remotes, "remotes"), name);
    if (strcmp(name, "local") == 0)
        error_set(err, STATUS_INVALID_ARGUMENT, "Remote local is static and cannot be modified");
    else if (!remote)
        no_remote(cli, name, err);
    return strcmp(name, "local") == 0 ? NULL : remote;
}

int run_remote_rename(struct cli *cli, struct error *err)
{
    const char *name = cli->argv[0], *new_name = cli->argv[1];
    json_t *remote = entry(cli, name, err), *remotes = json_object_get(cli->remotes, "remotes");
    if (!remote)
        return (int)err->code;
    if (!remote_name_valid(new_name))
        return error_set(err, STATUS_INVALID_ARGUMENT, "Invalid remote name \"%s\"", new_name);
    if (strcmp(new_name, "local") == 0 || json_object_get(remotes, new_name))
        return error_set(err, STATUS_ALREADY_EXISTS, "Remote %s already exists", new_name);
    char *from_file = xasprintf("servercerts/%s.crt", name), *to_file = xasprintf("servercerts/%s.crt", new_name);
    char *from = remote_config_path(from_file), *to = remote_config_path(to_file);
    int status = rename(from, to) && errno != ENOENT ? error_errno(err, errno, "cannot rename %s", from) : STATUS_OK;
    free(from);
    free(to);
    free(from_file);
    free(to_file);
    if (status || oidc_tokens_move(name, new_name, err))
        return (int)err->code;
    json_object_set(remotes, new_name, remote);
    json_object_del(remotes, name);
    json_t *projects = json_object_get(cli->remotes, "projects");
    if (json_object_get(projects, name))
        json_object_set(projects, new_name, json_object_get(projects, name));
    (void)json_object_del(projects, name);
    if (strcmp(json_text(cli->remotes, "default-remote"), name) == 0)
        json_object_set_new(cli->remotes, "default-remote", json_string(new_name));
    return save(cli, err);
}

int run_remote_set_url(struct cli *cli, struct error *err)
{
    json_t *remote = entry(cli, cli->argv[0], err);
    if (!remote)
        return (int)err->code;
    if (registry_remote_is(remote) && registry_remote_check_url(cli->argv[1], err) != STATUS_OK)
        return (int)err->code;
    const bool stream = public_url(cli->remotes, cli->argv[0]) != NULL;
    char *address = stream ? xstrdup(cli->argv[1]) : server_address(cli->argv[1]);
    json_object_set_new(remote, "addr", json_string(address));
    free(address);
    return save(cli, err);
}
