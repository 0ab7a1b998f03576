/* The leader makes the view from the database, except for its principals (view_roles.h). On the controller thread, inside a read. */
#include "cluster.h"
#include "server/model/sql_values.h"

#include "server/core/base/keys.h"
#include "server/core/base/state.h"
#include <string.h>

#define APPEND(arena, array, count, capacity, value)                                                        \
    do {                                                                                                    \
        if ((count) == (capacity)) {                                                                        \
            size_t grown_ = (capacity) ? (capacity)*2 : 16;                                                 \
            void *copy_ = arena_alloc(arena, grown_ * sizeof *(array));                                     \
            if (count) {                                                                                    \
                memcpy(copy_, array, (count) * sizeof *(array));                                            \
            }                                                                                               \
            (array) = copy_;                                                                                \
            (capacity) = grown_;                                                                            \
        }                                                                                                   \
        (array)[(count)++] = (value);                                                                       \
    } while (0)

static int build_members(struct sql *sql, struct daemon *daemon, struct arena *arena, Covey__Internal__V1__View *view, struct error *err)
{
    size_t capacity = 0;
    struct sql_stmt *s = sql_query(sql, "SELECT id, name, address, fingerprint, state, online, schema, api_extensions, schema_floor, api_floor,"
                                        " EXISTS (SELECT 1 FROM nodes_roles WHERE node_id = nodes.id AND role = 1), heartbeat,"
                                        " EXISTS (SELECT 1 FROM nodes_roles WHERE node_id = nodes.id AND role = " SQL_ROLE_DATABASE_CLIENT ")"
                                        " FROM nodes ORDER BY id", "");
    while (sql_next(s)) {
        Covey__Internal__V1__ViewMember *member = arena_alloc(arena, sizeof *member);
        covey__internal__v1__view_member__init(member);
        member->id = (uint64_t)sql_int(s, 0);
        member->name = arena_strdup(arena, sql_text(s, 1));
        member->address = arena_strdup(arena, sql_text(s, 2));
        member->fingerprint = arena_strdup(arena, sql_text(s, 3));
        member->state = sql_int(s, 4);
        member->online = sql_int(s, 5) != 0;
        member->schema = sql_int(s, 6);
        member->api_extensions = sql_int(s, 7);
        member->schema_floor = sql_int(s, 8);
        member->api_floor = sql_int(s, 9);
        member->heartbeat_ns = sql_int(s, 11);
        member->event_hub = sql_int(s, 10) != 0;
        member->database_client = sql_int(s, 12) != 0;
        member->raft_role = state_raft_role(member->id);
        APPEND(arena, view->members, view->n_members, capacity, member);
    }
    return sql_done(s, err);
}

static int build_certificates(struct sql *sql, struct arena *arena, Covey__Internal__V1__View *view, struct error *err)
{
    size_t capacity = 0;
    struct sql_stmt *s = sql_query(sql, "SELECT id, fingerprint, type, name, restricted, certificate, id IN (SELECT certificate_id FROM certificates_projects)"
                                        " FROM certificates ORDER BY id", "");
    while (sql_next(s)) {
        Covey__Internal__V1__ViewCertificate *cert = arena_alloc(arena, sizeof *cert);
        covey__internal__v1__view_certificate__init(cert);
        cert->fingerprint = arena_strdup(arena, sql_text(s, 1));
        cert->type = sql_int(s, 2);
        cert->name = arena_strdup(arena, sql_text(s, 3));
        cert->restricted = sql_int(s, 4) != 0;
        cert->certificate = arena_strdup(arena, sql_text(s, 5));
        APPEND(arena, view->certificates, view->n_certificates, capacity, cert);
        if (sql_int(s, 6) == 0) { /* it has no projects, like the certificates of all members */
            continue;
        }
        size_t projects = 0;
        struct sql_stmt *p = sql_query(sql,
            "SELECT projects.name FROM certificates_projects JOIN projects ON projects.id = project_id WHERE certificate_id = ?1 ORDER BY 1", "i",
            sql_int(s, 0));
        while (sql_next(p)) {
            APPEND(arena, cert->projects, cert->n_projects, projects, arena_strdup(arena, sql_text(p, 0)));
        }
        if (sql_done(p, err) != STATUS_OK) {
            sql_done(s, ERROR_IGNORED);
            return err->code;
        }
    }
    return sql_done(s, err);
}

static int build_config(struct sql *sql, struct arena *arena, Covey__Internal__V1__View *view, struct error *err)
{
    size_t capacity = 0, drivers = 0;
    struct sql_stmt *s = sql_query(sql, "SELECT key, value FROM config ORDER BY key", "");
    while (sql_next(s)) {
        Covey__Internal__V1__View__ConfigEntry *entry = arena_alloc(arena, sizeof *entry);
        covey__internal__v1__view__config_entry__init(entry);
        const struct config_key *key = config_key_find(sql_text(s, 0));
        entry->key = arena_strdup(arena, sql_text(s, 0));
        entry->value = arena_strdup(arena, key != NULL && key->secrecy == KEY_WRITE_ONLY ? SECRET_MASK : sql_text(s, 1));
        APPEND(arena, view->config, view->n_config, capacity, entry);
    }
    if (sql_done(s, err) != STATUS_OK) {
        return err->code;
    }
    s = sql_query(sql, "SELECT DISTINCT driver FROM storage_pools ORDER BY 1", "");
    while (sql_next(s)) {
        APPEND(arena, view->storage_drivers_in_use, view->n_storage_drivers_in_use, drivers, arena_strdup(arena, sql_text(s, 0)));
    }
    if (sql_done(s, err) != STATUS_OK) {
        return err->code;
    }
    size_t questions = 0;
    s = sql_query(sql,
        "SELECT DISTINCT 'storage-pool', storage_pools.name, storage_pools_config.key, 'storage pool' FROM storage_pools_config JOIN storage_pools ON storage_pools.id = storage_pool_id"
        " WHERE node_id IS NOT NULL AND storage_pools.state = 1 AND storage_pools_config.key NOT LIKE 'volatile.%'"
        " UNION SELECT DISTINCT 'network', networks.name, networks_config.key, 'network' FROM networks_config JOIN networks ON networks.id = network_id"
        " WHERE node_id IS NOT NULL AND networks.state = 1 AND networks_config.key NOT LIKE 'volatile.%' ORDER BY 1, 2, 3", "");
    while (sql_next(s)) {
        Covey__V1__MemberConfigKey *key = arena_alloc(arena, sizeof *key);
        covey__v1__member_config_key__init(key);
        key->entity = arena_strdup(arena, sql_text(s, 0));
        key->name = arena_strdup(arena, sql_text(s, 1));
        key->key = arena_strdup(arena, sql_text(s, 2));
        key->description = arena_printf(arena, "\"%s\" property for %s \"%s\"", key->key, sql_text(s, 3), key->name);
        APPEND(arena, view->member_config, view->n_member_config, questions, key);
    }
    if (sql_done(s, err) != STATUS_OK) {
        return err->code;
    }
    char *pem = NULL;
    int status = sql_get_text(sql, &pem, err, "SELECT certificate FROM cluster WHERE id = 1", "");
    if (status == STATUS_OK && pem[0] != '\0') {
        char fingerprint[FINGERPRINT_SIZE];
        status = cert_fingerprint(pem, fingerprint, err);
        view->cluster_certificate_fingerprint = arena_strdup(arena, fingerprint);
        int64_t generation = 0;
        status = status == STATUS_OK ? certificate_generation(sql, &generation, err) : status;
        view->cluster_certificate_generation = (uint64_t)generation;
    } else if (status == STATUS_NOT_FOUND) {
        status = STATUS_OK; /* standalone */
    }
    free(pem);
    return status;
}

static int build_levels(struct sql *sql, Covey__Internal__V1__View *view, struct error *err)
{
    /* A standalone server has no row in `cluster`; its own level is the common one. */
    struct sql_stmt *s = sql_query(sql,
                                   "SELECT schema, api_extensions FROM cluster UNION ALL"
                                   " SELECT schema, api_extensions FROM nodes WHERE NOT EXISTS (SELECT 1 FROM cluster)",
                                   "");
    if (sql_next(s)) {
        view->schema = sql_int(s, 0);
        view->api_extensions = sql_int(s, 1);
    }
    int status = sql_done(s, err);
    return status == STATUS_OK ? sql_get_int(sql, &view->schema_applied, err, "SELECT max(version) FROM schema", "") : status;
}

int view_build(struct sql *sql, struct daemon *daemon, struct arena *arena, Covey__Internal__V1__View **out, struct error *err)
{
    /* A view with the term of this member's successor would supersede the successor's own views. */
    const uint64_t term = daemon_leading_term(daemon);
    if (term == 0) {
        return error_not_leader(err, daemon_leader_id(daemon));
    }
    Covey__Internal__V1__View *view = arena_alloc(arena, sizeof *view);
    covey__internal__v1__view__init(view);
    view->epoch = state_epoch();
    view->refused_epoch = view_refused_epoch();
    view->term = term;
    view->leader_id = daemon_id(daemon);
    int status = build_members(sql, daemon, arena, view, err);
    if (status == STATUS_OK) {
        status = build_certificates(sql, arena, view, err);
    }
    if (status == STATUS_OK) {
        status = build_config(sql, arena, view, err);
    }
    if (status == STATUS_OK) {
        status = build_levels(sql, view, err);
    }
    if (status == STATUS_OK && view->schema_applied >= VIEW_ACCESS_SCHEMA) {
        status = view_logins_build(sql, arena, view, err);
    }
    *out = status == STATUS_OK ? view : NULL;
    return status;
}
