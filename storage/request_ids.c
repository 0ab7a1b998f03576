/* Rows and index of the request IDs; see request_ids.h.
 *
 * A batch's blob is a list of items: key length (u8), result length (u32, little endian), key, result. */
#include "request_ids.h"
#include "db.h"

#include <endian.h>
#include <string.h>
#include <uthash.h>

enum {
    HEAD_BYTES = 5, /* per item */
    SLOTS_MIN = 1024,
    OLD_ROWS_PURGED_MAX = 4096,
};

struct item {
    const char *key;
    const uint8_t *result;
    uint8_t key_len;
    uint32_t result_len;
};

/* Reads the next item. Returns false at the end of the list, and also sets `*bad` if the list is malformed. */
static bool item_next(const uint8_t **at, const uint8_t *end, struct item *out, bool *bad)
{
    size_t left = (size_t)(end - *at);
    if (left == 0)
        return false;
    *bad = left < HEAD_BYTES;
    if (*bad)
        return false;
    out->key_len = (*at)[0];
    memcpy(&out->result_len, *at + 1, sizeof out->result_len);
    out->result_len = le32toh(out->result_len);
    *bad = left - HEAD_BYTES < (size_t)out->key_len + out->result_len;
    if (*bad)
        return false;
    out->key = (const char *)*at + HEAD_BYTES;
    out->result = *at + HEAD_BYTES + out->key_len;
    *at = out->result + out->result_len;
    return true;
}

static int malformed(int64_t row, struct error *err)
{
    return error_set(err, STATUS_DATA_LOSS, "Row %lld of request_batches is malformed", (long long)row);
}

/* ---- the index ---- */
static uint32_t hash_of(const char *key, size_t len)
{
    unsigned hash;
    HASH_JEN(key, len, hash);
    return hash ? hash : 1;
}

/* No row of the index is newer than that of the running batch. */
static int64_t slot_row(const struct request_ids *ids, const struct request_slot *slot)
{
    int64_t newest = ids->last + 1;
    return newest - (int64_t)((uint32_t)newest - slot->row);
}

static void slot_put(struct request_ids *ids, struct request_slot slot)
{
    uint32_t at = slot.hash & (ids->size - 1);
    for (; ids->slots[at].hash; at = (at + 1) & (ids->size - 1))
        if (ids->slots[at].hash == slot.hash && ids->slots[at].row == slot.row)
            return; /* a retry after its batch was rolled back */
    ids->slots[at] = slot;
    ids->used++;
}

/* Rebuilds the table so that it is at most half full, dropping purged rows. */
static int slots_grow(struct request_ids *ids, struct error *err)
{
    int64_t oldest = ids->last + 1;
    if (ids->batches) {
        int status =
            sql_get_int(ids->sql, &oldest, err, "SELECT coalesce(min(id), ?1) FROM request_batches", "i", oldest);
        if (status != STATUS_OK)
            return status;
    }
    struct request_slot *old = ids->slots;
    uint32_t old_size = ids->size, live = 0, size = SLOTS_MIN;
    for (uint32_t i = 0; i < old_size; i++)
        live += old[i].hash && slot_row(ids, &old[i]) >= oldest;
    while (size / 2 <= live)
        size *= 2;
    ids->slots = xcalloc(size, sizeof *ids->slots);
    ids->size = size;
    ids->used = 0;
    for (uint32_t i = 0; i < old_size; i++)
        if (old[i].hash && slot_row(ids, &old[i]) >= oldest)
            slot_put(ids, old[i]);
    free(old);
    return STATUS_OK;
}

static int slot_add(struct request_ids *ids, const char *key, size_t len, int64_t row, struct error *err)
{
    if (ids->used >= ids->size / 4 * 3) {
        int status = slots_grow(ids, err);
        if (status != STATUS_OK)
            return status;
    }
    slot_put(ids, (struct request_slot){hash_of(key, len), (uint32_t)row});
    return STATUS_OK;
}

void request_ids_init(struct request_ids *ids, struct sql *sql)
{
    *ids = (struct request_ids){.sql = sql};
}

void request_ids_free(struct request_ids *ids)
{
    request_ids_reset(ids);
    buf_free(&ids->batch);
}

void request_ids_reset(struct request_ids *ids)
{
    free(ids->slots);
    ids->slots = NULL;
    ids->size = ids->used = 0;
    ids->last = 0;
    ids->loaded = false;
}

bool request_ids_behind(const struct request_ids *ids, uint64_t revision)
{
    return !ids->loaded || ids->revision != revision;
}

static int load_row(struct request_ids *ids, int64_t row, const uint8_t *list, size_t len, struct error *err)
{
    struct item item;
    bool bad = false;
    for (const uint8_t *at = list; item_next(&at, list + len, &item, &bad);) {
        int status = slot_add(ids, item.key, item.key_len, row, err);
        if (status != STATUS_OK)
            return status;
    }
    return bad ? malformed(row, err) : STATUS_OK;
}

int request_ids_load(struct request_ids *ids, uint64_t revision, int schema, struct error *err)
{
    int status = STATUS_OK;
    bool more = false;
    ids->batches = schema >= REQUEST_BATCHES_STEP;
    if (ids->batches) {
        size_t bytes = 0;
        struct sql_stmt *stmt =
            sql_query(ids->sql, "SELECT id, requests FROM request_batches WHERE id > ?1 ORDER BY id", "i", ids->last);
        while (status == STATUS_OK && bytes < REQUEST_IDS_LOAD_BYTES && (more = sql_next(stmt))) {
            size_t len;
            const uint8_t *list = sql_blob(stmt, 1, &len);
            ids->last = sql_int(stmt, 0);
            status = load_row(ids, ids->last, list, len, err);
            bytes += len;
        }
        if (status == STATUS_OK) {
            status = sql_done(stmt, err);
        } else {
            sql_done(stmt, ERROR_IGNORED); /* keep the error of the row */
        }
    }
    if (status != STATUS_OK) {
        request_ids_reset(ids); /* the row may be indexed only in part */
        return status;
    }
    ids->loaded = !more;
    ids->revision = revision;
    return STATUS_OK;
}

/* ---- a batch ---- */
void request_ids_begin(struct request_ids *ids)
{
    ids->batch.len = 0;
    if (!ids->batches && ids->used > 0) { /* there are no rows to refer to */
        memset(ids->slots, 0, ids->size * sizeof *ids->slots);
        ids->used = 0;
    }
}

static bool list_find(const uint8_t *list, size_t len, const char *key, size_t key_len, struct buf *result, bool *bad)
{
    struct item item;
    for (const uint8_t *at = list; item_next(&at, list + len, &item, bad);) {
        if (item.key_len != key_len || memcmp(item.key, key, key_len) != 0)
            continue;
        buf_add(result, item.result, item.result_len);
        return true;
    }
    return false;
}

static int row_find(struct request_ids *ids, int64_t row, const char *key, size_t key_len, struct buf *result,
                    bool *found, struct error *err)
{
    bool bad = false;
    if (row > ids->last) {
        *found = list_find((const uint8_t *)ids->batch.data, ids->batch.len, key, key_len, result, &bad);
        return STATUS_OK;
    }
    struct sql_stmt *stmt = sql_query(ids->sql, "SELECT requests FROM request_batches WHERE id = ?1", "i", row);
    if (sql_next(stmt)) {
        size_t len;
        const uint8_t *list = sql_blob(stmt, 0, &len);
        *found = list_find(list, len, key, key_len, result, &bad);
    }
    int status = sql_done(stmt, err);
    if (status != STATUS_OK || !bad) {
        return status;
    }
    return malformed(row, err);
}

int request_ids_find(struct request_ids *ids, const char *key, struct buf *result, bool *found, struct error *err)
{
    size_t key_len = strlen(key);
    uint32_t hash = hash_of(key, key_len);
    *found = false;
    for (uint32_t at = hash; ids->size && ids->slots[at & (ids->size - 1)].hash; at++) {
        const struct request_slot *slot = &ids->slots[at & (ids->size - 1)];
        if (slot->hash != hash)
            continue;
        int status = row_find(ids, slot_row(ids, slot), key, key_len, result, found, err);
        if (status != STATUS_OK || *found)
            return status;
    }
    struct sql_stmt *stmt = sql_query(ids->sql, "SELECT result FROM requests WHERE key = ?1", "s", key);
    *found = sql_next(stmt);
    if (*found) {
        size_t len;
        const void *old = sql_blob(stmt, 0, &len);
        buf_add(result, old, len);
    }
    return sql_done(stmt, err);
}

int request_ids_add(struct request_ids *ids, const char *key, const struct buf *result, struct error *err)
{
    size_t key_len = strlen(key);
    uint8_t head[HEAD_BYTES] = {(uint8_t)key_len};
    uint32_t result_len = htole32((uint32_t)result->len);
    covey_assert(key_len <= UINT8_MAX && result->len <= UINT32_MAX);
    int status = slot_add(ids, key, key_len, ids->last + 1, err);
    if (status != STATUS_OK)
        return status;
    memcpy(head + 1, &result_len, sizeof result_len);
    buf_add(&ids->batch, head, sizeof head);
    buf_add(&ids->batch, key, key_len);
    buf_add(&ids->batch, result->data, result->len);
    return STATUS_OK;
}

int request_ids_now(struct request_ids *ids, uint64_t term, int64_t *now_ns, struct error *err)
{
    int64_t now_ms = time_mono_ms(), newest = 0;
    if (term != ids->clock_term) {
        /* The markers of patch files (server/ha/recovery/patch.c) are dated years ahead and must be ignored. */
        int status = sql_get_int(
            ids->sql, &newest, err,
            ids->batches ? "SELECT coalesce((SELECT done_at FROM request_batches ORDER BY id DESC LIMIT 1), 0)"
                         : "SELECT coalesce((SELECT done_at FROM requests WHERE key NOT LIKE 'patch-file/%' ORDER BY "
                           "done_at DESC LIMIT 1), 0)",
            "");
        if (status != STATUS_OK)
            return status;
        ids->clock_ns = newest > 0 ? newest : time_unix_ns();
        ids->clock_ms = now_ms;
        ids->clock_term = term;
    }
    *now_ns = ids->clock_ns + (now_ms - ids->clock_ms) * 1000000;
    return STATUS_OK;
}

/* Writes one row per key, for schemas before REQUEST_BATCHES_STEP. */
static int write_rows(struct request_ids *ids, int64_t done_at, struct error *err)
{
    struct item item;
    bool bad = false;
    const uint8_t *list = (const uint8_t *)ids->batch.data;
    for (const uint8_t *at = list; item_next(&at, list + ids->batch.len, &item, &bad);) {
        char key[UINT8_MAX + 1] = {0};
        memcpy(key, item.key, item.key_len);
        int status = sql_exec(ids->sql, err, "INSERT INTO requests (key, done_at, result) VALUES (?1, ?2, ?3)", "sib",
                              key, done_at, item.result, (size_t)item.result_len);
        if (status != STATUS_OK)
            return status;
    }
    covey_assert(!bad);
    return STATUS_OK;
}

int request_ids_write(struct request_ids *ids, int64_t done_at, struct error *err)
{
    if (ids->batch.len == 0)
        return STATUS_OK;
    if (!ids->batches)
        return write_rows(ids, done_at, err);
    return sql_exec(ids->sql, err, "INSERT INTO request_batches (id, done_at, requests) VALUES (?1, ?2, ?3)", "iib",
                    ids->last + 1, done_at, ids->batch.data, ids->batch.len);
}

int request_ids_purge(struct request_ids *ids, int64_t before, bool *more, struct error *err)
{
    int status = sql_exec(
        ids->sql, err,
        "DELETE FROM requests WHERE key IN (SELECT key FROM requests WHERE done_at < ?1 ORDER BY done_at LIMIT ?2)",
        "ii", before, (int64_t)OLD_ROWS_PURGED_MAX);
    *more = sql_changes(ids->sql) == OLD_ROWS_PURGED_MAX;
    if (status != STATUS_OK || !ids->batches)
        return status;
    /* done_at increases with id, so the first recent row marks the end of the expired ones. */
    status = sql_exec(ids->sql, err,
                      "DELETE FROM request_batches WHERE id < min((SELECT id FROM request_batches WHERE done_at >= ?1 "
                      "ORDER BY id LIMIT 1),"
                      " (SELECT min(id) FROM request_batches) + ?2)",
                      "ii", before, (int64_t)REQUEST_IDS_PURGED_MAX);
    *more |= sql_changes(ids->sql) == REQUEST_IDS_PURGED_MAX;
    return status;
}

void request_ids_committed(struct request_ids *ids, uint64_t revision)
{
    ids->last += ids->batches && ids->batch.len > 0;
    ids->revision = revision;
    ids->batch.len = 0;
}
