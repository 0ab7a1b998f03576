/* What the files of this directory share. Everything runs on the leader, and lives in the given arena. */
#ifndef COVEY_SERVER_PROTECTION_H
#define COVEY_SERVER_PROTECTION_H

#include "assess.h"
#include "covey/v1/protection.rpc.h"
#include "server/model/keys/protection_defaults.h"
#include "server/services/backups/usable.h"
#include "server/services/placement/candidates.h"

enum { PROTECTION_INSTANCES_MAX = 1000 }; /* of one request, whose keys are one write */

struct protection_step {
    struct protection now;  /* zero for the cluster */
    struct instance next;   /* for the cluster, only own.config: its keys of this directory */
    struct settings before; /* next.own.config without the changes */
    struct settings record; /* former values, each after "=" */
    Covey__V1__ProtectionStep *shown;
};

struct protection_plan {
    struct arena *arena;
    const struct caller *caller;
    const char *project;
    char *const *names;
    size_t name_count;
    const Covey__V1__ProtectInstancesRequest *request; /* NULL for an undo */
    struct online_members online;

    /* Set by protection__plan(). */
    int64_t member_count;
    struct protection_step *steps, cluster;
    size_t step_count;
    Covey__V1__ProtectionPlan *shown;
};

/* ---- assess.c: inside transactions ---- */
/* Lowers *count to the number of replicas that could be placed if all members were in service. *refusal says why, or is
 * NULL. */
int protection__count_possible(struct sql *sql, const struct instance *instance, const struct online_members *online,
                               size_t *count, const char **refusal, struct arena *arena, struct error *err);

/* Returns the instance with its volumes, for usable.h. */
struct backup_subject protection__subject(const struct protection *protection, struct arena *arena);

/* ---- review.c ---- */
void protection__review_register(void);

/* ---- plan.c: inside transactions ---- */
int protection__load(struct sql *sql, const char *project, const char *name, const struct online_members *online,
                     struct arena *arena, struct protection *out, struct error *err);
int protection__count_members(struct sql *sql, int64_t *count, struct error *err);
/* May be repeated. Writes nothing. */
int protection__plan(struct sql *sql, struct protection_plan *plan, struct error *err);
/* Writes the instances' keys. */
int protection__store(struct sql *sql, const struct protection_plan *plan, struct error *err);
/* Sets a key unless it has this value already, perhaps from a profile, and records its former value. */
void protection__set(struct protection_plan *plan, struct protection_step *step, const char *key, const char *value);
/* Gives the step's keys the values that `record` has. */
void protection__revert(struct protection_plan *plan, struct protection_step *step, const struct settings *record);
struct settings protection__read_record(const char *text, struct arena *arena);
/* Adds the cluster's former values in `from` that `to` lacks. Returns whether `from` has any. */
bool protection__inherit(struct settings *to, const struct settings *from, struct arena *arena);

/* ---- protect.c, unprotect.c: inside transactions; they fill the steps ---- */
bool protection__has_failover_options(const Covey__V1__ProtectInstancesRequest *request);
bool protection__has_backup_options(const Covey__V1__ProtectInstancesRequest *request);
int protection__choose(struct sql *sql, struct protection_plan *plan, struct error *err);
int protection__choose_undo(struct sql *sql, struct protection_plan *plan, struct error *err);

/* ---- run.c ---- */
extern const struct op_kind protection__kind; /* its request is a ProtectionPlan */

/* ---- report.c ---- */
Api_Protection_GetInstanceProtection protection__report;
/* Seconds from the loss of a member to its failover, if cluster.healing_threshold has this value. */
int64_t protection__failover_s(int64_t threshold_s);

/* ---- wording.c: pure ---- */
/* "every minute", or `on the schedule "0 3 * * 1"` */
const char *protection__schedule_text(const char *schedule, struct arena *arena);
/* "95 s", "12 min", "5 h", "3 days" */
const char *protection__duration_text(int64_t seconds, struct arena *arena);
/* "the volume a/b", "the volumes a/b, a/c" */
const char *protection__volumes_text(const struct volume *volumes, size_t count, struct arena *arena);
/* Appends a sentence to a repeated field. */
void protection__add_text(char ***list, size_t *count, struct arena *arena, const char *fmt, ...)
    __attribute__((format(printf, 4, 5)));
#define ADD_TEXT(message, field, arena, ...)                                                                           \
    protection__add_text(&(message)->field, &(message)->n_##field, arena, __VA_ARGS__)

#endif
