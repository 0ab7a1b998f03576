/* See registry.h. */
#include "registry.h"

#include "holders.h"
#include "proto/core/hint.h"
#include "proto/core/size.h"
#include "routes.h"
#include "server/core/base/keys.h"
#include "server/core/base/project.h"
#include "server/core/base/restrictions.h"
#include "server/model/instances/oci_rules.h"
#include "server/model/syntax.h"

#include "proto/core/cleanup.h"
#include <string.h>
#include <strings.h>

typedef Covey__Internal__V1__ImagePull Pull;

static const char *name_of(const Covey__V1__ImageSource *source)
{
    return !str_empty(source->alias) ? source->alias : source->fingerprint;
}

int registry_check_source(const Covey__V1__ImageSource *source, struct error *err)
{
    struct arena arena;
    struct oci_registry registry;
    struct oci_reference reference;
    if (!str_empty(source->image_type) && !str_eq(source->image_type, "container")) {
        return error_set(err, STATUS_INVALID_ARGUMENT, "An image from an OCI registry can only run as a container");
    }
    arena_init(&arena);
    const int status = oci_registry_parse(source->server, &arena, &registry, err);
    arena_clear(&arena);
    if (status != STATUS_OK) {
        return error_field(err, "source.server");
    }
    return oci_reference_parse(name_of(source), &reference, err) == STATUS_OK ? STATUS_OK : error_field(err, "source");
}

int64_t registry_unpacked_bytes_max(void)
{
    const struct view *view = view_get();
    const char *const key = "images.max_unpacked_size";
    int64_t bytes = 0;
    size_parse(key_value(&server_keys, key, view_config(view, key)), &bytes);
    view_unref(view);
    return bytes;
}

/* ---- restricted.images.servers ---- */

struct server_admission {
    const char *project, *url;
    struct arena *arena;
};

static int read_server_admitted(struct sql *sql, void *ud, struct error *err)
{
    const struct server_admission *in = ud;
    struct restrictions restrictions;
    int64_t project = 0;
    if (project_id(sql, in->project, &project, err) != STATUS_OK ||
        restrictions_load(sql, project, &restrictions, in->arena, err) != STATUS_OK) {
        return (int)err->code;
    }
    const char *allowed = restriction_value(&restrictions, "restricted.images.servers");
    const char *host = in->url + strlen("https://");
    const size_t length = strcspn(host, "/?#");
    for (const char *at = allowed; *(at += strspn(at, ", ")) != '\0'; at += strcspn(at, ", ")) {
        const size_t item = strcspn(at, ", "); /* without a port, it allows every port */
        if (item <= length && strncasecmp(at, host, item) == 0 &&
            (item == length || (host[item] == ':' && item + 1 + strspn(host + item + 1, "0123456789") == length))) {
            return STATUS_OK;
        }
    }
    return *allowed == '\0'
               ? STATUS_OK
               : error_because(err, CAUSE_RESTRICTED, STATUS_PERMISSION_DENIED,
                               "Image server \"%.*s\" isn't allowed in this project (restricted.images.servers)",
                               (int)(length < 200 ? length : 200), host);
}

int image_server_admit(const char *project, const Covey__V1__ImageSource *source, struct error *err)
{
    AUTO(arena_clear) struct arena arena;
    arena_init(&arena);
    const char *url = str_eq(source->type, "url") ? source->url : source->server;
    /* libcurl ends the host at the first of these characters, so an "@" after it is no part of the credentials. */
    const size_t end = str_eq(source->protocol, OCI_PROTOCOL) && url == source->server
                           ? strlen(url)
                           : strlen("https://") + strcspn(url + strlen("https://"), "/?#");
    struct server_admission in = {project, url_without_credentials(arena_strndup(&arena, url, end), &arena), &arena};
    return daemon_read(the_daemon, DB_LINEARIZABLE, read_server_admitted, &in, NULL, err);
}

/* ---- rows ---- */

int registry_store_pull(struct sql *sql, int64_t image, const Pull *pull, bool is_new, struct error *err)
{
    int64_t project = 0;
    if (pull == NULL) {
        return STATUS_OK;
    }
    if (project_id(sql, pull->project, &project, err) != STATUS_OK ||
        sql_exec(sql, err,
                 "DELETE FROM images_pulls WHERE image_id = ?1 AND project_id = ?2 AND server = ?3 AND reference = ?4",
                 "iiss", image, project, pull->server, pull->reference) != STATUS_OK ||
        sql_exec(sql, err,
                 "INSERT INTO images_pulls (image_id, project_id, server, reference, credentials, digest)"
                 " VALUES (?1, ?2, ?3, ?4, ?5, ?6)",
                 "iissss", image, project, pull->server, pull->reference, pull->credentials,
                 pull->digest) != STATUS_OK) {
        return (int)err->code;
    }
    if (str_empty(pull->credentials)) { /* only the registry that it came from can show that it is public */
        return sql_exec(sql, err,
                        "DELETE FROM images_private WHERE image_id = ?1 AND NOT EXISTS"
                        " (SELECT 1 FROM images_pulls WHERE image_id = ?1 AND server <> ?2)",
                        "is", image, pull->server);
    }
    if (is_new && sql_exec(sql, err, "INSERT INTO images_private (image_id) VALUES (?1)", "i", image) != STATUS_OK) {
        return (int)err->code;
    }
    /* A user's new password also serves the updates of the project's other images. */
    const char *user = pull->credentials;
    return sql_exec(sql, err,
                    "UPDATE images_pulls SET credentials = ?3 WHERE project_id = ?1 AND server = ?2"
                    " AND credentials <> ?3 AND substr(credentials, 1, instr(?3, ':')) = substr(?3, 1, instr(?3, ':'))",
                    "iss", project, pull->server, user);
}

int image_needs_credentials(struct sql *sql, int64_t image, int64_t project, bool *needs, struct error *err)
{
    int64_t count = 0;
    if (sql_get_int(sql, &count, err,
                    "SELECT count(*) FROM images_private WHERE image_id = ?1 AND NOT EXISTS"
                    " (SELECT 1 FROM images_pulls WHERE image_id = ?1 AND project_id = ?2)",
                    "ii", image, project) != STATUS_OK) {
        return (int)err->code;
    }
    *needs = count > 0;
    return STATUS_OK;
}

int image_refuse_private(struct error *err)
{
    return error_set(err, STATUS_PERMISSION_DENIED,
                     "The image is private: pull it from its registry with this project's credentials first");
}

/* ---- stored files ---- */

struct stored_file {
    const struct image_wish *wish;
    const char *claimed;
    char found[65];
};

static int read_file_of_digest(struct sql *sql, void *ud, struct error *err)
{
    struct stored_file *in = ud;
    struct sql_stmt *s =
        sql_query(sql,
                  "SELECT fingerprint FROM images_pulls AS p JOIN images ON images.id = p.image_id"
                  " JOIN projects ON projects.id = p.project_id WHERE digest = ?1 AND (projects.name = ?2"
                  " OR images.id NOT IN (SELECT image_id FROM images_private))"
                  " ORDER BY projects.name = ?2 DESC, p.id DESC LIMIT 1",
                  "ss", in->claimed, in->wish->pull->project);
    snprintf(in->found, sizeof in->found, "%s", sql_next(s) ? sql_text(s, 0) : in->claimed);
    return sql_done(s, err);
}

/* A server of another protocol only claims the fingerprint, which proves no access to the image. */
static int read_file_of_fingerprint(struct sql *sql, void *ud, struct error *err)
{
    struct stored_file *in = ud;
    int64_t refused = 0;
    snprintf(in->found, sizeof in->found, "%s", in->claimed);
    if (sql_get_int(sql, &refused, err,
                    "SELECT count(*) > 0 AND min(id IN (SELECT image_id FROM images_private) AND NOT EXISTS"
                    " (SELECT 1 FROM images_pulls AS p JOIN projects ON projects.id = p.project_id"
                    " WHERE p.image_id = images.id AND projects.name = ?2)) FROM images WHERE fingerprint = ?1",
                    "ss", in->claimed, in->wish->project) != STATUS_OK) {
        return (int)err->code;
    }
    return refused == 0 ? STATUS_OK : image_refuse_private(err);
}

int registry_find_file(const struct image_wish *wish, const char *claimed, char fingerprint[65], struct error *err)
{
    struct stored_file file = {.wish = wish, .claimed = claimed};
    if (daemon_read(the_daemon, DB_LINEARIZABLE, wish->pull != NULL ? read_file_of_digest : read_file_of_fingerprint,
                    &file, NULL, err) != STATUS_OK) {
        return (int)err->code;
    }
    memcpy(fingerprint, file.found, sizeof file.found);
    return STATUS_OK;
}

/* ---- pulling ---- */

struct lookup {
    const char *project; /* whose images are searched */
    Pull *pull;
    bool by_digest;
    char fingerprint[65]; /* of the latest pull by this name that the project may use; may be empty */
    bool is_current;      /* the image cannot be outdated, or is updated automatically */
};

/* Credentials that the registry has not accepted yet find nothing, so that wrong ones give an error. */
static int read_cached(struct sql *sql, void *ud, struct error *err)
{
    struct lookup *in = ud;
    int64_t owner = 0, project = 0;
    if (project_id(sql, in->project, &project, err) != STATUS_OK ||
        project_using(sql, in->project, "features.images", &owner, err) != STATUS_OK) {
        return (int)err->code;
    }
    struct sql_stmt *s =
        sql_query(sql,
                  "SELECT fingerprint, auto_update AND EXISTS (SELECT 1 FROM images_source WHERE image_id = i.id"
                  " AND server = ?3 AND alias = ?4) FROM images AS i JOIN images_pulls AS p ON p.image_id = i.id"
                  " WHERE i.project_id = ?1 AND p.server = ?3 AND reference = ?4 AND iif(p.project_id = ?2,"
                  " ?5 IN ('', credentials), ?5 = '' AND i.id NOT IN (SELECT image_id FROM images_private))"
                  " ORDER BY p.id DESC LIMIT 1",
                  "iisss", owner, project, in->pull->server, in->pull->reference, in->pull->credentials);
    const bool found = sql_next(s);
    snprintf(in->fingerprint, sizeof in->fingerprint, "%s", found ? sql_text(s, 0) : "");
    in->is_current = found && (in->by_digest || sql_int(s, 1) != 0);
    return sql_done(s, err);
}

static int write_pull(struct sql *sql, void *ud, struct buf *result, struct error *err)
{
    const struct lookup *in = ud;
    int64_t owner = 0, image = 0;
    if (project_using(sql, in->project, "features.images", &owner, err) != STATUS_OK ||
        image_row_find(sql, owner, in->fingerprint, false, &image, err) != STATUS_OK) {
        return (int)err->code;
    }
    return registry_store_pull(sql, image, in->pull, false, err);
}

/* The source that members get has the credentials in `secret`, which is never shown or stored with the image. */
static struct image_wish wish_for(const struct image_wish *wish, Pull *pull, struct arena *arena)
{
    struct image_wish out = *wish;
    Covey__V1__ImageSource *source = arena_memdup(arena, wish->source, sizeof *source);
    source->server = pull->server;
    source->alias = pull->reference;
    source->fingerprint = "";
    source->secret = pull->credentials;
    out.source = source;
    out.pull = pull;
    return out;
}

static int fetch_and_record(struct op *op, const struct image_wish *wish, Covey__Internal__V1__RemoteImage *remote,
                            char fingerprint[65], struct error *err)
{
    struct lookup pulled = {.project = wish->project, .pull = wish->pull};
    wish->pull->digest = remote->facts->fingerprint;
    if (image_fetch(op, wish, remote, pulled.fingerprint, err) != STATUS_OK ||
        daemon_write(the_daemon, NULL, write_pull, &pulled, NULL, NULL, NULL, err) != STATUS_OK) {
        return (int)err->code;
    }
    memcpy(fingerprint, pulled.fingerprint, sizeof pulled.fingerprint);
    return STATUS_OK;
}

struct former_pulls {
    const struct image_wish *wish;
    struct arena *arena;
    Pull *items;
    size_t count;
};

static int read_former_pulls(struct sql *sql, void *ud, struct error *err)
{
    struct former_pulls *in = ud;
    int64_t owner = 0;
    in->items = NULL;
    in->count = 0;
    if (project_using(sql, in->wish->project, "features.images", &owner, err) != STATUS_OK) {
        return (int)err->code;
    }
    struct sql_stmt *s =
        sql_query(sql,
                  "SELECT projects.name, credentials FROM images JOIN images_pulls AS p ON p.image_id = images.id"
                  " JOIN projects ON projects.id = p.project_id WHERE images.project_id = ?1 AND fingerprint = ?2"
                  " AND server = ?3 AND reference = ?4 ORDER BY p.id DESC",
                  "isss", owner, in->wish->replaces->fingerprint, in->wish->source->server, in->wish->source->alias);
    while (sql_next(s)) {
        in->items = arena_grow(in->arena, in->items, in->count, sizeof *in->items);
        Pull *pull = &in->items[in->count++];
        covey__internal__v1__image_pull__init(pull);
        pull->project = arena_strdup(in->arena, sql_text(s, 0));
        pull->server = in->wish->source->server;
        pull->reference = in->wish->source->alias;
        pull->credentials = arena_strdup(in->arena, sql_text(s, 1));
    }
    return sql_done(s, err);
}

/* Each project that has pulled the former version gets the new one only if its own credentials still work. */
static int update_for_all(struct op *op, const struct image_wish *wish, Pull *anonymous, char fingerprint[65],
                          struct error *err)
{
    struct former_pulls former = {.wish = wish, .arena = op_arena(op)};
    struct error refusal = ERROR_INIT;
    if (daemon_read(the_daemon, DB_LINEARIZABLE, read_former_pulls, &former, NULL, err) != STATUS_OK) {
        return (int)err->code;
    }
    const char *digest = NULL;
    for (size_t i = 0; i < former.count || i == 0; i++) {
        const struct image_wish own = wish_for(wish, former.count > 0 ? &former.items[i] : anonymous, former.arena);
        Covey__Internal__V1__RemoteImage *remote = NULL;
        refusal = (struct error)ERROR_INIT;
        if (image_resolve(op, own.project, own.source, own.member, &remote, &refusal) == STATUS_PERMISSION_DENIED) {
            continue;
        }
        if (refusal.code != STATUS_OK) {
            *err = refusal;
            return (int)err->code;
        }
        if (digest != NULL && !str_eq(digest, remote->facts->fingerprint)) {
            continue; /* the tag has moved again */
        }
        digest = remote->facts->fingerprint;
        if (fetch_and_record(op, &own, remote, fingerprint, err) != STATUS_OK) {
            return (int)err->code;
        }
        if (str_eq(fingerprint, wish->replaces->fingerprint)) {
            break;
        }
    }
    if (digest != NULL) {
        return STATUS_OK;
    }
    *err = refusal;
    return (int)err->code;
}

static int parse_pull(const struct image_wish *wish, struct arena *arena, struct lookup *out, struct error *err)
{
    struct oci_registry registry;
    struct oci_reference reference;
    if (oci_registry_parse(wish->source->server, arena, &registry, err) != STATUS_OK ||
        oci_reference_parse(name_of(wish->source), &reference, err) != STATUS_OK) {
        return (int)err->code;
    }
    Pull *pull = arena_alloc(arena, sizeof *pull);
    *out = (struct lookup){.project = wish->project, .pull = pull, .by_digest = reference.digest[0] != '\0'};
    covey__internal__v1__image_pull__init(pull);
    pull->project = (char *)wish->project;
    pull->server = registry.url;
    pull->credentials = registry.credentials;
    pull->reference = arena_printf(arena, "%s%s%s%s%s", reference.repository, reference.tag[0] != '\0' ? ":" : "",
                                   reference.tag, out->by_digest ? "@" : "", reference.digest);
    return STATUS_OK;
}

int registry_bring(struct op *op, const struct image_wish *wish, char fingerprint[65], struct error *err)
{
    struct lookup cached;
    Covey__Internal__V1__RemoteImage *remote = NULL;
    if (registry_check_source(wish->source, err) != STATUS_OK ||
        parse_pull(wish, op_arena(op), &cached, err) != STATUS_OK ||
        daemon_read(the_daemon, DB_LINEARIZABLE, read_cached, &cached, NULL, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (wish->replaces != NULL) {
        return update_for_all(op, wish, cached.pull, fingerprint, err);
    }
    bool available = false;
    if (wish->cached && image_is_available(cached.fingerprint, &available, err) != STATUS_OK) {
        return (int)err->code;
    }
    memcpy(fingerprint, cached.fingerprint, sizeof cached.fingerprint);
    if (available && cached.is_current &&
        (cached.by_digest || (!wish->newest && image_keeps_up_to_date(wish->project)))) {
        return STATUS_OK;
    }
    const struct image_wish own = wish_for(wish, cached.pull, op_arena(op));
    const int status = image_resolve(op, own.project, own.source, own.member, &remote, err);
    if (status == STATUS_OK) {
        return fetch_and_record(op, &own, remote, fingerprint, err);
    }
    if (!available || !daemon_leads(the_daemon) ||
        (status != STATUS_UNAVAILABLE && status != STATUS_RESOURCE_EXHAUSTED)) {
        return status;
    }
    if (wish->newest) {
        return error_hint(err, "the cached image may be out of date; to use it, name it by its fingerprint %.12s",
                          fingerprint);
    }
    log_warn("image.registry", "fingerprint=%.12s text=\"using the cached image\" error=\"%s\"", fingerprint,
             err->text);
    op_set_metadata(op, "warning", json_sprintf("Using the cached image %.12s. %s", fingerprint, err->text));
    *err = (struct error)ERROR_INIT;
    return STATUS_OK;
}
