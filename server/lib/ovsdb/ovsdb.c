/* Requests and replies, and the choice among a database's servers; see ovsdb.h. */
#include "ovsdb.h"

#include "ovsdb_messages.h"
#include "ovsdb_stream.h"
#include "ovsdb_values.h"

#include <stdatomic.h>
#include <stdlib.h>
#include <string.h>

enum { REMEMBERED_LISTS = 16 };

struct ovsdb {
    struct ovsdb_stream stream;
    struct ovsdb_reader reader;
    char *database;
    int64_t request_ms;
    json_int_t last_id;
    bool broken; /* a request or a reply may be incomplete */
};

/* For each list of addresses, by its hash: the position of the last leader. Starting there spares every job the wait
 * for a dead server that is listed earlier. */
static atomic_size_t last_leaders[REMEMBERED_LISTS];

/* ---- requests ---- */

static int send_message(struct ovsdb *db, json_t *take_message, int64_t deadline_ms, struct error *err)
{
    char *text = json_dumps(take_message, JSON_COMPACT);
    json_decref(take_message);
    if (text == NULL) {
        core_oom();
    }
    const int status = ovsdb__send(&db->stream, text, strlen(text), deadline_ms, err);
    free(text);
    return status;
}

static int receive_message(struct ovsdb *db, json_t **out, int64_t deadline_ms, struct error *err)
{
    while (ovsdb__next_message(&db->reader, out, err) == STATUS_OK) {
        if (*out != NULL) {
            return STATUS_OK;
        }
        if (ovsdb__receive(&db->stream, &db->reader.bytes, deadline_ms, err) != STATUS_OK) {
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

static int transact(struct ovsdb *db, const char *database, json_t *operations, json_t **results, int64_t deadline_ms,
                    struct error *err)
{
    json_t *reply = NULL;
    if (db->broken) {
        return error_set(err, STATUS_UNAVAILABLE, "The connection has failed");
    }
    json_t *parameters = json_pack("[s]", database);
    const int extended = json_array_extend(parameters, operations);
    covey_assert(extended == 0);
    json_t *request = json_pack("{s:I, s:s, s:o}", "id", ++db->last_id, "method", "transact", "params", parameters);
    db->broken = true;
    if (send_message(db, request, deadline_ms, err) != STATUS_OK) { /* The server ignores an incomplete request. */
        err->code = STATUS_UNAVAILABLE;
        return STATUS_UNAVAILABLE;
    }
    if (receive_reply(db, &reply, deadline_ms, err) != STATUS_OK) {
        err->code = STATUS_UNKNOWN;
        return STATUS_UNKNOWN;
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

/* ---- connections ---- */

/* The server of a database that is not clustered calls itself the leader. */
static int ask_role(struct ovsdb *db, bool *leads, int64_t deadline_ms, struct error *err)
{
    json_t *where = ovsdb_where("name", json_string(db->database));
    json_t *operations = json_pack("[o]", ovsdb_select("Database", where, "connected leader"));
    json_t *results = NULL;
    int status = transact(db, "_Server", operations, &results, deadline_ms, err);
    const json_t *row = json_array_get(ovsdb_rows(results, 0), 0);
    if (status == STATUS_OK && row == NULL) {
        status = error_set(err, STATUS_UNAVAILABLE, "The server does not have this database");
    } else if (status == STATUS_OK && !json_is_true(json_object_get(row, "connected"))) {
        status = error_set(err, STATUS_UNAVAILABLE, "The server is disconnected from its cluster");
    }
    *leads = json_is_true(json_object_get(row, "leader"));
    json_decref(results);
    json_decref(operations);
    return status;
}

/* Returns NULL with an error. */
static struct ovsdb *connect_to(const char *address, const struct ovsdb_target *target, bool *leads, struct error *err)
{
    const int64_t deadline_ms = time_mono_ms() + OVSDB_CONNECT_MS_MAX;
    struct ovsdb *db = xcalloc(1, sizeof *db);
    db->reader.bytes_max = OVSDB_MESSAGE_BYTES_MAX;
    db->database = xstrdup(target->database);
    db->request_ms = target->request_ms > 0 ? target->request_ms : OVSDB_REQUEST_MS_MAX;
    if (ovsdb__open(&db->stream, address, target, deadline_ms, err) != STATUS_OK ||
        ask_role(db, leads, deadline_ms, err) != STATUS_OK) {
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

int ovsdb_connect(const struct ovsdb_target *target, struct ovsdb **out, struct error *err)
{
    struct arena arena;
    struct buf reasons = {0};
    char **addresses = NULL;
    arena_init(&arena);
    const size_t count = split_addresses(target->addresses, &arena, &addresses);
    atomic_size_t *last_leader = last_leader_of(target->addresses);
    const size_t first = *last_leader;
    bool found_leader = false;
    *out = NULL;
    for (size_t i = 0; i < count && !found_leader; i++) {
        const size_t position = (first + i) % count;
        struct error failure = ERROR_INIT;
        bool leads = false;
        struct ovsdb *db = connect_to(addresses[position], target, &leads, &failure);
        if (db == NULL) {
            buf_printf(&reasons, "%s%.120s: %s", reasons.len > 0 ? "; " : "", addresses[position], failure.text);
            continue;
        }
        ovsdb_close(*out); /* A follower that was found earlier has been idle for longer. */
        *out = db;
        found_leader = leads;
        if (leads) {
            *last_leader = position;
        }
    }
    if (*out == NULL) {
        error_set(err, STATUS_UNAVAILABLE, "Database %s is unavailable: %s", target->database,
                  reasons.len > 0 ? reasons.data : "No address is configured");
    }
    buf_free(&reasons);
    arena_clear(&arena);
    return *out != NULL ? STATUS_OK : STATUS_UNAVAILABLE;
}

void ovsdb_close(struct ovsdb *db)
{
    if (db == NULL) {
        return;
    }
    ovsdb__close(&db->stream);
    buf_free(&db->reader.bytes);
    free(db->database);
    free(db);
}
