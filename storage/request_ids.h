/* Remembers which keyed writes were done, and their results, so that a retry never repeats the work.
 *
 * The replicated database holds this record. Since schema step 5, `request_batches` has one row for each batch with
 * keys; its ID is the newest ID plus one, and its blob lists the keys and results. Earlier schemas have one row per key
 * in `requests`. Those rows are not migrated, and are found until they are purged.
 *
 * The executor keeps an index in memory from a key's hash to the row that may hold the key. The index is a hint with
 * one invariant: it contains every key of every committed, unpurged row. A hit is always verified in the row, so
 * entries of rolled-back batches and purged rows are harmless; they are dropped when the table grows.
 *
 * `revision` is the state for which the invariant holds. The executor's own commits advance it. After any other change,
 * such as another leader's entry or a schema step, the executor reads the rows after `last` before its next batch.
 * After a snapshot or a start it reads all rows. Nothing else needs to survive a leader change, a restart or a restore,
 * because the rows are in the log, the snapshot and the backup.
 *
 * All functions require the turn (db_private.h). */
#ifndef COVEY_STORAGE_REQUEST_IDS_H
#define COVEY_STORAGE_REQUEST_IDS_H

#include "sql.h"

enum {
    REQUEST_BATCHES_STEP = 5,         /* the schema step that creates the table */
    REQUEST_IDS_LOAD_BYTES = 1 << 20, /* bytes read per turn, so that the loop never waits long */
    REQUEST_IDS_PURGED_MAX = 64,      /* expired rows deleted along with one batch */
};

struct request_slot {
    uint32_t hash; /* 0 = free */
    uint32_t row;  /* the low 32 bits of the row's ID; fewer than 2^32 rows are kept */
};

struct request_ids {
    struct sql *sql; /* the executor's connection */
    struct request_slot *slots;
    uint32_t size, used; /* size: a power of two, or 0 */
    bool loaded;         /* `revision`, `batches` and `last` are valid */
    uint64_t revision;   /* the state whose rows the index covers */
    bool batches;        /* that state has the table `request_batches` */
    int64_t last;        /* the newest indexed row; the running batch gets the next ID */
    struct buf batch;    /* keys and results of the running batch, as the row will list them */
    uint64_t clock_term; /* used by request_ids_now */
    int64_t clock_ns, clock_ms;
};

void request_ids_init(struct request_ids *ids, struct sql *sql);
void request_ids_free(struct request_ids *ids);
/* Forgets the index after the state was replaced. */
void request_ids_reset(struct request_ids *ids);
bool request_ids_behind(const struct request_ids *ids, uint64_t revision);
/* Indexes some of the missing rows; repeat while behind. Call it outside a transaction. `schema` is the schema step of
 * the state at `revision`. */
int request_ids_load(struct request_ids *ids, uint64_t revision, int schema, struct error *err);

/* Call the following functions in this order inside a batch's transaction. A rollback needs no cleanup. */
void request_ids_begin(struct request_ids *ids);
/* The result is appended to `result`. */
int request_ids_find(struct request_ids *ids, const char *key, struct buf *result, bool *found, struct error *err);
int request_ids_add(struct request_ids *ids, const char *key, const struct buf *result,
                    struct error *err); /* key: at most 255 bytes */
/* Returns the timestamp for new rows in this term. It never advances faster than real time, whatever the leader and its
 * wall clock, so no key is purged early: a new leader continues from the newest row with the monotonic clock. */
int request_ids_now(struct request_ids *ids, uint64_t term, int64_t *now_ns, struct error *err);
int request_ids_write(struct request_ids *ids, int64_t done_at, struct error *err); /* writes the added keys, if any */
/* Deletes rows older than the given time, oldest first, but never the newest row. Sets `*more` if others may remain. */
int request_ids_purge(struct request_ids *ids, int64_t before, bool *more, struct error *err);
/* The transaction was committed as this revision. */
void request_ids_committed(struct request_ids *ids, uint64_t revision);

#endif
