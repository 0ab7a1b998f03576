/* A pass gives an instance's host the pending parts of the stored configuration, and records the result. The reconciler
 * repeats it until nothing is pending. See docs/design/instances.md. On the leader; blocks. */
#ifndef COVEY_SERVER_SERVICES_INSTANCES_APPLY_PASS_H
#define COVEY_SERVER_SERVICES_INSTANCES_APPLY_PASS_H

#include "covey/internal/v1/change.pb-c.h"
#include "server/core/scheduler/reconcile.h"
#include "server/model/instances/change_parts.h"
#include "server/services/instances/instance.h"

enum { CHANGE_ALL = CHANGE_LIMITS | CHANGE_DEVICES | CHANGE_SIZE };

extern const struct reconcile_step apply_step;

struct apply_pass {
    int64_t instance;
    unsigned parts;                               /* those that it may apply (enum change_part) */
    bool may_be_withdrawn;                        /* a failure skips the later parts, and nothing is recorded */
    bool chooses_id_map;                          /* the host also chooses the UID/GID map of the next start */
    Covey__Internal__V1__ChangedItems *requested; /* with may_be_withdrawn: the only items whose failure counts */

    /* The results, also after a failure. */
    unsigned applied;
    unsigned touched;   /* the parts that may have changed on the host */
    bool is_unanswered; /* the host may have applied `touched` completely */
    bool is_delivered;  /* the host has everything that counts, although the record may have failed */
    bool awaits_backup; /* only the size is left, because the root must not shrink during a backup */
};

/* Runs a pass on this thread. The caller's job must exclude JOB_APPLY. */
int apply_now(struct apply_pass *pass, struct arena *arena, struct error *err);
/* A start may have read `instance` before it changed the power state, and a profile's change in between has then taken
 * the instance for stopped. Call this after that write; it makes the difference pending. */
int apply_note_start(const struct instance *instance, struct arena *arena, struct error *err);
/* Requests passes of the reconciler, and waits for them; the caller must have no job on the instances. Fails with a
 * list of those whose hosts have refused the latest change. The call gets a warning about those that are busy or
 * unreachable, and about those that lack only an earlier change. */
int apply_wait(struct rpc_call *call, const struct instance *const *instances, size_t count, struct error *err);

#endif
