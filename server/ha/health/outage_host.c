/* What a member can tell about its instances without the database: their processes, and the watchdog's list. */
#include "outage_report.h"

#include "server/agent/registry/statuses.h"
#include "server/agent/storage/links.h"
#include "server/ha/replicas/watchdog.h"
#include "server/services/instances/boot/outcomes.h"
#include "server/services/instances/instance.h"

#include <stdlib.h>
#include <string.h>
#include <time.h>

#define LEASE_PREFIX "until "

/* Returns NULL for an instance that is stopped for a reason of its own. The host also knows the names of replicas,
 * which have never started, and of instances that were replaced in its absence. `flag` is the watchdog's, or 0. */
static const char *state_of(const Covey__Internal__V1__InstanceStatus *instance, const char *key, char flag)
{
    if (instance->status_code == CODE_ERROR) {
        return "unknown";
    }
    if (instance->status_code != CODE_STOPPED) {
        return flag != 0 ? "fence-due" : "running";
    }
    if (flag == 'k') {
        return "fenced";
    }
    const bool is_due = instance->started && !instance->final_stop && !instance->halted;
    return is_due && !links_name_is_stale(the_daemon->host, key) ? "stopped" : NULL;
}

static int64_t lease_left_s(const char *watched)
{
    struct timespec now;
    if (!str_prefix(watched, LEASE_PREFIX) || clock_gettime(CLOCK_BOOTTIME, &now) != 0) {
        return 0;
    }
    const int64_t left_s = strtoll(watched + strlen(LEASE_PREFIX), NULL, 10) / 1000 - now.tv_sec;
    return left_s > 0 ? left_s : 0;
}

static void add_instance(Covey__Internal__V1__HostInstances *out, const char *project, const char *name,
                         const char *state, struct arena *arena)
{
    Covey__Internal__V1__HostInstance *one = arena_alloc(arena, sizeof *one);
    covey__internal__v1__host_instance__init(one);
    one->project = (char *)project;
    one->name = (char *)name;
    one->state = (char *)state;
    out->instances = arena_grow(arena, out->instances, out->n_instances, sizeof(void *));
    out->instances[out->n_instances++] = one;
}

/* An instance with boot.without_quorum is expected to run, so it is listed whatever has stopped it. */
static void add_boot_notes(Covey__Internal__V1__HostInstances *out, struct arena *arena)
{
    struct boot_outcome *outcomes = NULL;
    const size_t count = boot_outcomes(arena, &outcomes);
    for (size_t i = 0; i < count; i++) {
        const struct boot_outcome *outcome = &outcomes[i];
        size_t at = 0;
        while (at < out->n_instances && !(str_eq(out->instances[at]->name, outcome->name) &&
                                          str_eq(out->instances[at]->project, outcome->project))) {
            at++;
        }
        if (at == out->n_instances) {
            add_instance(out, outcome->project, outcome->name, "stopped", arena);
        }
        out->instances[at]->note = (char *)outcome->text;
    }
}

int outage_list_host_instances(struct rpc_call *call, const Covey__V1__Empty *request,
                               Covey__Internal__V1__HostInstances **response, struct error *err, void *ud)
{
    struct arena *arena = rpc_arena(call);
    Covey__Internal__V1__HostInstances *out = *response = arena_alloc(arena, sizeof *out);
    Covey__Internal__V1__InstanceStatus **all = NULL;
    size_t count = 0;
    char *watched = arena_alloc(arena, WATCHDOG_ANSWER_BYTES);
    covey__internal__v1__host_instances__init(out);
    host_instances_for_leader(the_daemon->host, arena, &all, &count);
    /* Without a watchdog, nothing is fenced. If it hangs, the caller's time limit passes first. */
    watchdog_ask("look", watched, WATCHDOG_ANSWER_BYTES, ERROR_IGNORED);
    out->lease_left_s = lease_left_s(watched);
    for (size_t i = 0; i < count; i++) {
        char *container = host_container_name(all[i]->project, all[i]->name);
        const char *state = state_of(all[i], container, watchdog_flag(watched, container));
        free(container);
        if (state != NULL) {
            add_instance(out, all[i]->project, all[i]->name, state, arena);
        }
    }
    add_boot_notes(out, arena);
    return STATUS_OK;
}
