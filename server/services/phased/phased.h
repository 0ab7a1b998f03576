/* Objects that every member has a part of, and that are made in two phases: storage pools, networks. First each
 * member's own keys are recorded, one call for each; then one more call has the object made everywhere. A cluster of
 * one needs that last call only.
 *
 * A kind is a table TABLE (id, name, type, description, state) with TABLE_nodes and TABLE_config beside it. Functions
 * with `sql` run inside of a transaction; the others on the leader, on worker threads that may block on agents, one at
 * a time for each name (phased_lock). Every step may be repeated: what a dead leader left behind is an errored object,
 * which the next call finishes or removes. */
#ifndef COVEY_SERVER_PHASED_H
#define COVEY_SERVER_PHASED_H

#include "server/core/base/change.h"
#include "server/core/base/settings.h"

enum phased_state { PHASED_PENDING = 0, PHASED_CREATED = 1, PHASED_ERRORED = 2 }; /* stored */
const char *phased_state_text(int64_t state);

struct phased_row {
    int64_t id, state;
    const char *name, *description;
    const char *type; /* as stored … */
    int64_t type_id;  /* … and as a number, for kinds that store one */
};

struct phased_kind;
struct phased_task { /* one member's part */
    const struct phased_kind *kind;
    int64_t object; /* id of its row */
    uint64_t member;
    char *name;             /* of the member, for errors */
    bool made;              /* recorded as made there */
    struct settings local;  /* the member's own keys */
    ProtobufCMessage *spec; /* what its agent is told, by the kind */
    int status;
    struct error err;
};
typedef int (*phased_work)(struct phased_task *task, struct arena *arena, struct error *err);

struct phased_kind {
    const char *title, *what;      /* "Storage pool", "storage pool": in texts */
    const char *pending;           /* what refusals of the second phase call it: "Pool" */
    const char *defined;           /* "The storage pool already defined" */
    const char *type_word;         /* "driver" */
    const char *table, *reference; /* "storage_pools", "storage_pool_id" */
    const char *type_column;
    bool in_project;                           /* the table has project_id; all stand in the default project */
    const char *crash;                         /* prefix of its crash points */
    int max, keys_max;                         /* of the cluster; of one object, for each member and for all */
    const char *(*type_name)(int64_t type_id); /* NULL: types are stored by name */
    bool (*key_member)(const char *key);
    ProtobufCMessage *(*spec)(const struct phased_row *row, const struct settings *config, struct arena *arena);
    /* Calls to an agent. What the member found out about its own keys goes to *found. */
    int (*make)(struct phased_task *task, struct settings *found, struct arena *arena, struct error *err);
    phased_work unmake;
    int (*unused)(struct sql *sql, const struct phased_row *row, struct error *err);
};

/* ---- store.c ---- */
/* STATUS_NOT_FOUND `Storage pool not found`. Texts live in arena. */
int phased_load(struct sql *sql, const struct phased_kind *kind, const char *name, struct phased_row *row,
                struct arena *arena, struct error *err);
/* Keys of all members (member 0) or of one member; added to what is there. */
int phased_load_config(struct sql *sql, const struct phased_kind *kind, int64_t id, int64_t member,
                       struct settings *config, struct arena *arena, struct error *err);
/* Sets (value NULL or "" removes) one key; member 0 = for all. */
int phased_store_key(struct sql *sql, const struct phased_kind *kind, int64_t id, int64_t member, const char *key,
                     const char *value, struct error *err);
/* Tasks for the members on which the object's state is `state` (-1 = any). */
int phased_tasks_load(struct sql *sql, const struct phased_kind *kind, const struct phased_row *row, int64_t state,
                      struct phased_task **tasks, size_t *count, struct arena *arena, struct error *err);
/* Runs `work` for every task, at most MEMBERS_PARALLEL_MAX at a time. Returns the first failure in order of members. */
int phased_tasks_run(struct phased_task *tasks, size_t count, phased_work work, struct error *err);
/* Waits for others that work on the object of this name. */
int phased_lock(const struct phased_kind *kind, const char *name, struct error *err);
void phased_unlock(const struct phased_kind *kind, const char *name);

/* ---- create.c, delete.c ---- */
struct phased_request {
    const struct phased_kind *kind;
    const char *name;
    int (*check)(struct sql *sql, void *ud,
                 struct error *err); /* before everything else in each transaction; may be NULL */
    void *ud;
    /* Within the write after which it is there, or gone: makes the event. */
    void (*tell)(struct rpc_call *call, const char *name);
    /* Of a removal: once it is gone, on a worker thread, also for a repeated call. */
    void (*gone)(void);
    /* For a creation: */
    const char *type, *description; /* type as stored */
    const char *target_name;
    uint64_t target;               /* 0 = the second phase, or all in one */
    struct settings shared, local; /* keys as asked for: for all, of members */
    /* Once, before the keys for all are stored: adds those that were left to us, and checks all; may be NULL. */
    int (*complete)(struct settings *shared, struct arena *arena, void *ud, struct error *err);
};
/* Return like a handler. What the request points to lives as long as the call: the first phase, and the removal of what
 * is only defined, go on without this thread. */
int phased_create(struct rpc_call *call, const struct phased_request *request, struct error *err);
int phased_delete(struct rpc_call *call, const struct phased_request *request, struct error *err);

/* ---- rules.c: pure ---- */
/* The second phase, before anything is stored: what the record says against what is asked. */
struct phased_facts {
    bool exists;
    int64_t state;
    const char *type;      /* shown, of the record */
    const char *undefined; /* names of members without the object, "n2, n4"; NULL or "" = none */
};
int phased_check(const struct phased_kind *kind, const struct phased_facts *facts, const char *type, bool has_config,
                 struct error *err);
/* A server that joins has an object of the same name: keys for all members must have the same values. `what` names it in the error. */
int phased_same_config(const struct phased_kind *kind, const char *what, const struct settings *ours,
                       const struct settings *theirs, struct error *err);
int phased_type_check(const struct phased_kind *kind, const char *asked, const char *recorded, struct error *err);

#endif
