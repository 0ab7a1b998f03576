/* The owner of an instance's desired power state: every change passes power_apply(). See power_rules.h for the states,
 * and docs/design/power.md for the design. On the leader. */
#ifndef COVEY_SERVER_SERVICES_INSTANCES_RUN_POWER_H
#define COVEY_SERVER_SERVICES_INSTANCES_RUN_POWER_H

#include "covey/internal/v1/agent.pb-c.h"
#include "proto/rpc/agent_route.h"
#include "server/core/base/daemon.h"
#include "server/services/instances/policy/power_rules.h"

struct op;

/* The last recorded start or stop, for clients. Only an import derives the state from it. */
#define POWER_KEY "volatile.last_state.power"

/* ---- inside a transaction ---- */

/* NOT_FOUND if there is no such instance. The texts live in `arena`. instance_load() sets `instance->power` too. */
int power_read(struct sql *sql, int64_t instance, struct arena *arena, struct power *out, struct error *err);

struct power_change {
    int64_t instance;
    enum power_event event;
    int64_t generation;    /* for a result: in which it was observed. Afterwards: the current one */
    const char *operation; /* for a request: the operation that records its result, or NULL */
    const char *due_from;  /* for a request: the operation for a record of due_start.h, or NULL */
    const char *error;     /* why the instance does not run, or NULL */
    bool by_holder;        /* for a result: its operation still holds the instance; see power_late_result_counts() */
    bool ends_request;     /* for a result: the request is no longer pending, although its operation has yet to end */
    bool applied;          /* afterwards: false if the result is outdated, or the table has no such transition */
};
int power_apply(struct sql *sql, struct power_change *change, struct error *err);
/* Derives the state of a row that was inserted with the configuration of an existing instance. */
int power_import(struct sql *sql, int64_t instance, struct error *err);

/* ---- outside transactions; these block ---- */

/* power_apply() in a write of its own. */
int power_write(struct power_change *change, struct error *err);
/* Writes a request as a step of `op`, and sets only `generation`: a resumed operation gets its earlier one. */
int power_write_once(struct op *op, struct power_change *request, struct error *err);
/* Asks the member about a stopped instance. */
int power_ask_host(uint64_t member, const Covey__Internal__V1__InstanceSpec *spec, struct arena *arena,
                   struct power_report *out, struct error *err);
/* Whether the member itself reports the instance as stopped now. The leader's own record lags behind a failed start. */
bool power_host_is_stopped(uint64_t member, const Covey__Internal__V1__InstanceSpec *spec, struct arena *arena);
/* The two halves of power_ask_host(), for many instances. */
int power_list_host(uint64_t member, struct arena *arena, Covey__Internal__V1__ListInstancesResponse **out,
                    struct error *err);
struct power_report power_find_report(const Covey__Internal__V1__ListInstancesResponse *list, const char *project,
                                      const char *name);
/* The route of a StartInstance or StopInstance whose request contains `spec`. A host can be ahead of a database that
 * was restored from a backup: the generation in the row and in `spec` is then raised, and the call is repeated.
 * Load balancers drain the instance before a stop, and use it again when it answers. */
struct agent_route power_route(uint64_t member, Covey__Internal__V1__InstanceSpec *spec, struct arena *arena,
                               int64_t timeout_ms);
/* The same for a call that ends when `op` is cancelled. The guest may go on shutting down. */
struct agent_route power_route_until_cancelled(struct op *op, uint64_t member, Covey__Internal__V1__InstanceSpec *spec,
                                               int64_t timeout_ms);
/* Load balancers send the instance no new connections for UNHEALTHY_HOLD_MS, or until its next start. */
void power_drain(const Covey__Internal__V1__InstanceSpec *spec);
/* Pauses or resumes the instance. Load balancers leave it before a pause; open connections are not awaited. */
int power_pause(uint64_t member, Covey__Internal__V1__InstanceSpec *spec, bool paused, struct arena *arena,
                struct error *err);
/* The untyped call on power_route(), for the files in tests/lint.old. */
int power_call(uint64_t member, const char *method, const ProtobufCMessage *request,
               Covey__Internal__V1__InstanceSpec *spec, ProtobufCMessage **answer, struct arena *arena,
               int64_t timeout_ms, struct error *err);

#endif
