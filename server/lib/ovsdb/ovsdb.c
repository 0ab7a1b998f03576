/* Requests and replies, and the choice among a database's servers; see ovsdb.h. */
#include "ovsdb.h"

#include "ovsdb_messages.h"
#include "ovsdb_stream.h"
#include "ovsdb_values.h"

#include <poll.h>
#include <stdatomic.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

enum {
    REMEMBERED_LISTS = 16,
    FIRST_CONNECT_MS_MAX = 2 * 1000, /* for one of several addresses, before the others are tried */
    ELECTION_PAUSE_MS = 250,
    SEND_BYTES = 64 << 10, /* a server that accepts this much is not silent */
};

struct ovsdb {
    struct ovsdb_stream stream;
    struct ovsdb_reader reader;
    char *database;
    char *cluster; /* see struct ovsdb_server */
    int64_t request_ms;
    int64_t silence_ms; /* 0 if no other server could take over */
    atomic_size_t *last_leader;
    size_t position; /* of its address in the list */
    json_int_t last_id;
    bool broken; /* a request or a reply may be incomplete */
};

/* For each list of addresses, by its hash: the position of the last leader. Starting there spares every job the wait
 * for a dead server that is listed earlier. */
static atomic_size_t last_leaders[REMEMBERED_LISTS];

/* ---- requests ---- */

/* The end of a wait for `part_ms` of the time for which the server may be silent. */
static int64_t silence_deadline(int64_t part_ms, int64_t deadline_ms)
{
    const int64_t end_ms = time_mono_ms() + part_ms;
    return part_ms > 0 && end_ms < deadline_ms ? end_ms : deadline_ms;
}

static int send_message(struct ovsdb *db, json_t *take_message, int64_t deadline_ms, struct error *err)
{
    char *text = json_dumps(take_message, JSON_COMPACT);
    json_decref(take_message);
    if (text == NULL) {
        core_oom();
    }
    const size_t length = strlen(text);
    int status = STATUS_OK;
    for (size_t done = 0; done < length && status == STATUS_OK; done += SEND_BYTES) {
        status = ovsdb__send(&db->stream, text + done, length - done < SEND_BYTES ? length - done : SEND_BYTES,
                             silence_deadline(db->silence_ms, deadline_ms), err);
    }
    free(text);
    return status;
}

/* A server that waits for its cluster still answers an echo request. One whose host has lost power does not. */
static int receive_bytes(struct ovsdb *db, int64_t deadline_ms, struct error *err)
{
    struct buf *bytes = &db->reader.bytes;
    const int status = ovsdb__receive(&db->stream, bytes, silence_deadline(db->silence_ms / 2, deadline_ms), err);
    if (status != STATUS_DEADLINE_EXCEEDED || time_mono_ms() >= deadline_ms) {
        return status;
    }
    *err = (struct error)ERROR_INIT;
    json_t *echo = json_pack("{s:s, s:s, s:[]}", "id", "echo", "method", "echo", "params");
    if (send_message(db, echo, deadline_ms, err) != STATUS_OK) {
        return (int)err->code;
    }
    return ovsdb__receive(&db->stream, bytes, silence_deadline(db->silence_ms / 2, deadline_ms), err);
}

static int receive_message(struct ovsdb *db, json_t **out, int64_t deadline_ms, struct error *err)
{
    while (ovsdb__next_message(&db->reader, out, err) == STATUS_OK) {
        if (*out != NULL) {
            return STATUS_OK;
        }
        if (receive_bytes(db, deadline_ms, err) != STATUS_OK) {
            break;
        }
    }
    return (int)err->code;
}

/* Waits for the reply to the last request. Answers echo requests, and skips other messages. */
static int receive_reply(struct ovsdb *db, json_t **out, int64_t deadline_ms, struct error *err)
{
    json_t *message = NULL;
    while (receive_message(db, &message, deadline_ms, err) == STATUS_OK) {
        json_t *id = json_object_get(message, "id");
        const char *method = json_string_value(json_object_get(message, "method"));
        if (method == NULL && json_integer_value(id) == db->last_id) {
            *out = message;
            return STATUS_OK;
        }
        json_t *echo = str_eq(method, "echo") ? json_pack("{s:O?, s:O?, s:n}", "id", id, "result",
                                                          json_object_get(message, "params"), "error")
                                              : NULL;
        json_decref(message);
        if (echo != NULL && send_message(db, echo, deadline_ms, err) != STATUS_OK) {
            break;
        }
    }
    return (int)err->code;
}

/* The caller releases *reply. UNAVAILABLE if the request was not sent, and UNKNOWN without a reply. */
static int call(struct ovsdb *db, const char *method, json_t *take_parameters, json_t **reply, int64_t deadline_ms,
                struct error *err)
{
    if (db->broken) {
        json_decref(take_parameters);
        return error_set(err, STATUS_UNAVAILABLE, "The connection has failed");
    }
    json_t *request = json_pack("{s:I, s:s, s:o}", "id", ++db->last_id, "method", method, "params", take_parameters);
    db->broken = true;
    if (send_message(db, request, deadline_ms, err) != STATUS_OK) { /* The server ignores an incomplete request. */
        err->code = STATUS_UNAVAILABLE;
        return STATUS_UNAVAILABLE;
    }
    if (receive_reply(db, reply, deadline_ms, err) != STATUS_OK) {
        err->code = STATUS_UNKNOWN;
        return STATUS_UNKNOWN;
    }
    db->broken = false;
    return STATUS_OK;
}

static int transact(struct ovsdb *db, const char *database, json_t *operations, json_t **results, int64_t deadline_ms,
                    struct error *err)
{
    json_t *reply = NULL;
    json_t *parameters = json_pack("[s]", database);
    const int extended = json_array_extend(parameters, operations);
    covey_assert(extended == 0);
    if (call(db, "transact", parameters, &reply, deadline_ms, err) != STATUS_OK) {
        return (int)err->code;
    }
    const int status = ovsdb__check_reply(reply, operations, err);
    db->broken = status == STATUS_UNKNOWN;
    if (status == STATUS_OK && results != NULL) {
        *results = json_incref(json_object_get(reply, "result"));
    }
    json_decref(reply);
    return status;
}

int ovsdb_transact(struct ovsdb *db, json_t *take_operations, json_t **results, struct error *err)
{
    if (results != NULL) {
        *results = NULL;
    }
    const int status = transact(db, db->database, take_operations, results, time_mono_ms() + db->request_ms, err);
    json_decref(take_operations);
    return status == STATUS_OK ? status : error_prefix(err, "Database %s", db->database);
}

int ovsdb_schema_version(struct ovsdb *db, char out[OVSDB_VERSION_BYTES], struct error *err)
{
    json_t *reply = NULL;
    if (call(db, "get_schema", json_pack("[s]", db->database), &reply, time_mono_ms() + db->request_ms, err) !=
        STATUS_OK) {
        return error_prefix(err, "Database %s", db->database);
    }
    const char *version = json_string_value(json_object_get(json_object_get(reply, "result"), "version"));
    const bool valid = version != NULL && strlen(version) < OVSDB_VERSION_BYTES && str_plain(version);
    snprintf(out, OVSDB_VERSION_BYTES, "%s", valid ? version : "");
    json_decref(reply);
    return valid ? STATUS_OK
                 : error_set(err, STATUS_FAILED_PRECONDITION, "Database %s has no schema version", db->database);
}

/* ---- connections ---- */

enum role { ROLE_ABSENT, ROLE_SILENT, ROLE_DISCONNECTED, ROLE_FOLLOWER, ROLE_LEADER };

/* The server of a database that is not clustered calls itself the leader. */
static int ask_role(struct ovsdb *db, enum role *role, int64_t deadline_ms, struct error *err)
{
    json_t *where = ovsdb_where("name", json_string(db->database));
    json_t *operations = json_pack("[o]", ovsdb_select("Database", where, "connected leader model cid"));
    json_t *results = NULL;
    int status = transact(db, "_Server", operations, &results, deadline_ms, err);
    const json_t *row = json_array_get(ovsdb_rows(results, 0), 0);
    if (status == STATUS_OK && row == NULL) {
        status = error_set(err, STATUS_UNAVAILABLE, "The server does not have this database");
    } else if (status == STATUS_OK && !json_is_true(json_object_get(row, "connected"))) {
        *role = ROLE_DISCONNECTED;
        status = error_set(err, STATUS_UNAVAILABLE, "The server is disconnected from its cluster");
    } else if (status == STATUS_OK) {
        *role = json_is_true(json_object_get(row, "leader")) ? ROLE_LEADER : ROLE_FOLLOWER;
        const char *cluster = str_eq(ovsdb_row_text(row, "model"), "standalone") ? "" : ovsdb_row_text(row, "cid");
        db->cluster = cluster != NULL && str_plain(cluster) ? xstrdup(cluster) : NULL;
    }
    json_decref(results);
    json_decref(operations);
    return status;
}

/* Returns NULL with an error. */
static struct ovsdb *connect_to(const char *address, const struct ovsdb_target *target, int64_t limit_ms,
                                enum role *role, struct error *err)
{
    const int64_t deadline_ms = time_mono_ms() + limit_ms;
    struct ovsdb *db = xcalloc(1, sizeof *db);
    db->reader.bytes_max = OVSDB_MESSAGE_BYTES_MAX;
    db->database = xstrdup(target->database);
    db->request_ms = target->request_ms > 0 ? target->request_ms : OVSDB_REQUEST_MS_MAX;
    *role = ROLE_ABSENT;
    if (ovsdb__open(&db->stream, address, target, deadline_ms, err) != STATUS_OK ||
        ask_role(db, role, deadline_ms, err) != STATUS_OK) {
        *role = time_mono_ms() >= deadline_ms ? ROLE_SILENT : *role;
        ovsdb_close(db);
        return NULL;
    }
    return db;
}

static size_t split_addresses(const char *text, struct arena *arena, char ***out)
{
    size_t count = 0;
    char *rest = NULL;
    *out = NULL;
    for (char *one = strtok_r(arena_strdup(arena, text), ", ", &rest); one != NULL; one = strtok_r(NULL, ", ", &rest)) {
        *out = arena_grow(arena, *out, count, sizeof **out);
        (*out)[count++] = one;
    }
    return count;
}

static atomic_size_t *last_leader_of(const char *addresses)
{
    size_t hash = 0;
    for (const char *at = addresses; *at != '\0'; at++) {
        hash = hash * 31 + (unsigned char)*at;
    }
    return &last_leaders[hash % REMEMBERED_LISTS];
}

struct search {
    const struct ovsdb_target *target;
    char **addresses;
    size_t count;
    struct buf reasons;
    enum role best;
};

/* Asks each server once, up to the leader. Returns NULL if none serves the database. */
static struct ovsdb *search_once(struct search *search, int64_t limit_ms)
{
    atomic_size_t *last_leader = last_leader_of(search->target->addresses);
    const size_t first = *last_leader;
    struct ovsdb *found = NULL;
    buf_free(&search->reasons);
    search->reasons = (struct buf){0};
    search->best = ROLE_ABSENT;
    for (size_t i = 0; i < search->count && search->best != ROLE_LEADER; i++) {
        const size_t position = (first + i) % search->count;
        struct error failure = ERROR_INIT;
        enum role role = ROLE_ABSENT;
        struct ovsdb *db = connect_to(search->addresses[position], search->target, limit_ms, &role, &failure);
        search->best = role > search->best ? role : search->best;
        if (db == NULL) {
            buf_printf(&search->reasons, "%s%.120s: %s", search->reasons.len > 0 ? "; " : "",
                       search->addresses[position], failure.text);
            continue;
        }
        ovsdb_close(found); /* A follower that was found earlier has been idle for longer. */
        found = db;
        db->last_leader = last_leader;
        db->position = position;
        if (role == ROLE_LEADER) {
            *last_leader = position;
        }
    }
    return found;
}

/* A silent server gets the full time only if no other one serves. */
static struct ovsdb *search_cluster(struct search *search)
{
    const int64_t silence_ms = search->target->silence_ms > 0 ? search->target->silence_ms : OVSDB_SILENCE_MS_MAX;
    const int64_t end_ms = time_mono_ms() + OVSDB_ELECTION_MS_MAX;
    struct ovsdb *db = search_once(search, FIRST_CONNECT_MS_MAX);
    while (db == NULL && search->best == ROLE_DISCONNECTED && time_mono_ms() < end_ms) {
        poll(NULL, 0, ELECTION_PAUSE_MS);
        db = search_once(search, FIRST_CONNECT_MS_MAX);
    }
    if (db == NULL && search->best == ROLE_SILENT) {
        db = search_once(search, OVSDB_CONNECT_MS_MAX);
    }
    if (db != NULL) {
        db->silence_ms = silence_ms;
    }
    return db;
}

int ovsdb_connect(const struct ovsdb_target *target, struct ovsdb **out, struct error *err)
{
    struct arena arena;
    struct search search = {.target = target};
    arena_init(&arena);
    search.count = split_addresses(target->addresses, &arena, &search.addresses);
    *out = search.count > 1 ? search_cluster(&search) : search_once(&search, OVSDB_CONNECT_MS_MAX);
    if (*out == NULL) {
        error_set(err, STATUS_UNAVAILABLE, "Database %s is unavailable: %s", target->database,
                  search.reasons.len > 0 ? search.reasons.data : "No address is configured");
    }
    buf_free(&search.reasons);
    arena_clear(&arena);
    return *out != NULL ? STATUS_OK : STATUS_UNAVAILABLE;
}

size_t ovsdb_survey(const struct ovsdb_target *target, struct arena *arena, struct ovsdb_server **out)
{
    char **addresses = NULL;
    const size_t count = split_addresses(target->addresses, arena, &addresses);
    *out = NULL;
    if (count < 2) {
        return 0;
    }
    *out = arena_alloc(arena, count * sizeof **out);
    for (size_t i = 0; i < count; i++) {
        enum role role = ROLE_ABSENT;
        struct ovsdb *db = connect_to(addresses[i], target, OVSDB_SILENCE_MS_MAX, &role, ERROR_IGNORED);
        const char *cluster = db != NULL && db->cluster != NULL ? arena_strdup(arena, db->cluster) : NULL;
        (*out)[i] = (struct ovsdb_server){.address = addresses[i], .serves = db != NULL, .cluster = cluster};
        ovsdb_close(db);
    }
    return count;
}

int ovsdb_control(const char *path, const char *command, const char *argument, struct arena *arena, char **out,
                  struct error *err)
{
    const int64_t deadline_ms = time_mono_ms() + OVSDB_SILENCE_MS_MAX;
    const struct ovsdb_target target = {.addresses = arena_printf(arena, "unix:%s", path)};
    struct ovsdb *db = xcalloc(1, sizeof *db);
    json_auto_t *reply = NULL;
    db->reader.bytes_max = OVSDB_MESSAGE_BYTES_MAX;
    int status = ovsdb__open(&db->stream, target.addresses, &target, deadline_ms, err);
    if (status == STATUS_OK) {
        status = call(db, command, json_pack("[s]", argument), &reply, deadline_ms, err);
    }
    const char *text = json_string_value(json_object_get(reply, "result"));
    *out = text != NULL ? arena_strdup(arena, text) : NULL;
    ovsdb_close(db);
    return status;
}

void ovsdb_close(struct ovsdb *db)
{
    if (db == NULL) {
        return;
    }
    if (db->broken && db->last_leader != NULL) { /* The next search tries this server last. */
        *db->last_leader = db->position + 1;
    }
    ovsdb__close(&db->stream);
    buf_free(&db->reader.bytes);
    free(db->database);
    free(db->cluster);
    free(db);
}
