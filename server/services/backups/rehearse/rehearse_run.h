/* What the files rehearse*.c share. Everything runs on the leader and may block, except inside a transaction. */
#ifndef COVEY_SERVER_BACKUPS_REHEARSE_RUN_H
#define COVEY_SERVER_BACKUPS_REHEARSE_RUN_H

#include "covey/v1/backup_rehearsal.rpc.h"
#include "rehearse.h"
#include "server/services/instances/instance.h"

#define REHEARSAL_SCHEDULE_KEY "backups.rehearsal.schedule"

enum {
    REHEARSALS_MAX = 64,        /* operations; each has a worker, also while it waits for its member */
    REHEARSAL_ATTEMPTS_MAX = 3, /* of an operation whose leader or member is lost */
    REHEARSAL_POLL_MS = 500,
};

/* One attempt. Texts live in the operation's arena. */
struct rehearsal_run {
    struct op *op;
    const Covey__V1__RehearseBackupRequest *request;
    const char *source_project; /* of the original */
    const char *project;        /* the temporary one, in which the copy has the original's name */
    int64_t project_id, attempt;
    const char *key;          /* of the chosen backup, once its restore has begun */
    const char **volume_keys; /* of the restored volumes that are not in its set */
    size_t volume_key_count;
    int64_t source_id; /* of the instance in the chosen backup */
    uint64_t member;   /* 0 until it is chosen */
    const char **pools;
    size_t pool_count;
    int64_t space_checked_ms;
    bool has_begun;    /* to restore data */
    bool lacks_backup; /* the attempt has failed because the target has none of the instance */
};

/* ---- rehearse_wait.c ---- */
/* Calls a method of the API as the cluster itself. `response` may be NULL. */
int rehearse__call(const char *service, const char *method, const ProtobufCMessage *request, void *response,
                   struct arena *arena, struct error *err);
/* Fails with `not_leader` if this daemon stops or no longer leads. */
int rehearse__check_leader(struct error *err);
bool rehearse__member_serves(uint64_t id);
/* Sleeps, and fails if the attempt is cancelled, its member is out of service, or a pool is nearly full. */
int rehearse__pause(struct rehearsal_run *run, int64_t ms, struct error *err);
/* Waits for the end of an operation, and replaces *operation with its last state. Fails like rehearse__pause(), or with
 * DEADLINE_EXCEEDED at the monotonic time `until_ms`, but not because the operation has failed. */
int rehearse__await(struct rehearsal_run *run, Covey__V1__Operation **operation, int64_t until_ms, struct error *err);
/* The caller releases the result, which may be NULL. */
json_t *rehearse__metadata(const Covey__V1__Operation *operation);
/* The error of an operation that has ended. */
int rehearse__outcome(const Covey__V1__Operation *operation, struct error *err);
/* RESOURCE_EXHAUSTED unless the pool on this member keeps a reserve after taking `bytes`. */
int rehearse__check_space(const char *pool, uint64_t member, int64_t bytes, struct error *err);

/* ---- rehearse_project.c ---- */
/* Creates the project of the next attempt, and sets it in `run`. */
int rehearse__create_project(struct rehearsal_run *run, struct error *err);
/* Waits until no other rehearsal occupies the member, and sets run->member. */
int rehearse__occupy_member(struct rehearsal_run *run, uint64_t member, struct error *err);
/* Deletes the projects of this operation, except the one with the ID `kept`. With NULL, deletes those of all operations
 * that have ended. Continues after a failure. */
int rehearse__delete_projects(const char *operation, int64_t kept, struct error *err);

/* ---- rehearse_restore.c ---- */
/* Chooses the backup and the member, checks for space, and restores the instance with its volumes. */
int rehearse__restore(struct rehearsal_run *run, struct error *err);

/* ---- rehearse_check.c ---- */
/* Starts the copy, and waits until its check has passed. */
int rehearse__start_and_check(struct rehearsal_run *run, struct error *err);

/* ---- rehearse_schedule.c ---- */
/* Inside a transaction: lists the instances that have a schedule of rehearsals. */
int rehearse__load_scheduled(struct sql *sql, struct arena *arena, struct instance **out, size_t *count,
                             struct error *err);
/* timetable_due() for such a schedule. */
int64_t rehearse__due(const struct timetable_round *round, const char *schedule, int64_t instance, int64_t created_ns);
/* For the scheduler's requests, in the transaction that creates the operation. */
int rehearse__admit_scheduled(struct sql *sql, struct rpc_call *call, const Covey__V1__RehearseBackupRequest *request,
                              const char *operation, struct error *err);
/* Whether the schedule may run. The operation checks this, so that a refusal becomes a condition. */
int rehearse__check_scheduled(struct rehearsal_run *run, struct error *err);
void rehearse__sweep_register(void);

#endif
