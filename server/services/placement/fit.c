/* See fit.h. */
#include "fit.h"

#include <stdcountof.h>
#include <string.h>

bool architecture_runs(const char *member, const char *wanted)
{
    static const char *const also[][2] = {{"x86_64", "i686"},    {"aarch64", "armv6l"}, {"aarch64", "armv7l"},
                                          {"aarch64", "armv8l"}, {"armv8l", "armv6l"},  {"armv8l", "armv7l"},
                                          {"armv7l", "armv6l"},  {"ppc64", "ppc"},      {"mips64", "mips"}};
    if (strcmp(member, wanted) == 0) {
        return true;
    }
    for (size_t i = 0; i < countof(also); i++) {
        if (strcmp(also[i][0], member) == 0 && strcmp(also[i][1], wanted) == 0) {
            return true;
        }
    }
    return false;
}

enum fit_cause fit_check_machine(const struct placement_machines *host)
{
    if (host->problem != NULL) {
        return FIT_NO_MACHINES;
    }
    if (host->capacity_bytes == 0) {
        return FIT_NO_CAUSE;
    }
    if (host->wanted_bytes > host->capacity_bytes) {
        return FIT_TOO_SMALL;
    }
    return host->runs_now && host->running_bytes + host->wanted_bytes > host->capacity_bytes ? FIT_MEMORY_TAKEN
                                                                                             : FIT_NO_CAUSE;
}

/* A shared pool fails its checks on all members while Ceph recovers from the very loss that causes a failover. */
static struct fit check_pool(const struct need *need, enum fit_cause fault)
{
    struct fit fit = {.cause = fault, .need = need, .source = need->name};
    if (fault == FIT_NO_CAUSE || (fault != FIT_POOL_BROKEN && !need->writes)) {
        return (struct fit){0};
    }
    if (fault != FIT_POOL_ALMOST_FULL && fault != FIT_POOL_TIGHT && fault != FIT_DISK_FAULT) {
        fit.answer = need->managed ? FIT_UNKNOWN : FIT_NO;
    }
    return fit;
}

static struct fit check_need(const struct need *need, const struct host_facts *facts, const struct need_state *state)
{
    if (need->kind == SOURCE_POOL) {
        return check_pool(need, state->fault);
    }
    struct fit fit = {.answer = FIT_NO, .need = need, .source = need->name != NULL ? need->name : state->parent};
    uint32_t traits = 0;
    const bool known = fit.source != NULL && host_facts_find(facts, need->kind, fit.source, &traits);
    fit.lacking = known ? (need->traits & ~traits) | (need->obstacles & traits) : 0;
    if (fit.lacking != 0) {
        fit.cause = FIT_SOURCE;
        return fit;
    }
    if (state->fault != FIT_NO_CAUSE) {
        fit.answer = state->fault == FIT_NETWORK_DOUBT ? FIT_UNKNOWN : FIT_NO;
        fit.cause = state->fault;
        return fit;
    }
    if (known || need->managed) {
        return (struct fit){0};
    }
    fit.answer = FIT_UNKNOWN;
    fit.cause = FIT_UNREPORTED;
    return fit;
}

int fit_rank(const struct fit *fit)
{
    if (fit->answer == FIT_NO) {
        return fit->cause == FIT_SOURCE ? 3 : 4; /* a stopped instance can wait for a source, but needs its pool */
    }
    if (fit->answer == FIT_UNKNOWN) {
        return 2;
    }
    return fit->cause != FIT_NO_CAUSE;
}

struct fit fit_check(const struct fit_instance *instance, const struct fit_host *host)
{
    static const struct need_state no_state;
    if (!str_empty(instance->architecture) && !architecture_runs(host->architecture, instance->architecture)) {
        return (struct fit){.answer = FIT_NO, .cause = FIT_ARCHITECTURE};
    }
    const enum fit_cause machine = fit_check_machine(host->machines);
    if (machine != FIT_NO_CAUSE) {
        return (struct fit){.answer = FIT_NO, .cause = machine};
    }
    if (host->missing_volume != NULL) {
        return (struct fit){.answer = FIT_NO, .cause = FIT_VOLUME};
    }
    struct fit worst = {0};
    for (size_t i = 0; i < instance->needs.count; i++) {
        const struct fit fit =
            check_need(&instance->needs.items[i], host->facts, host->states != NULL ? &host->states[i] : &no_state);
        if (fit_rank(&fit) > fit_rank(&worst)) {
            worst = fit;
        }
    }
    return worst;
}

/* ---- explanations ---- */

static const char *const nouns[] = {[SOURCE_INTERFACE] = "interface",
                                    [SOURCE_PATH] = "path",
                                    [SOURCE_ADDRESS] = "address",
                                    [SOURCE_USB] = "USB device",
                                    [SOURCE_HOTPLUG] = "hardware",
                                    [SOURCE_GPU] = "GPU",
                                    [SOURCE_PCI_GPU] = "assignable GPU",
                                    [SOURCE_PCI] = "assignable PCI device",
                                    [SOURCE_TPM] = "swtpm",
                                    [SOURCE_POOL] = "storage pool",
                                    [SOURCE_CPUS] = "CPUs",
                                    [SOURCE_MODULES] = "kernel modules",
                                    [SOURCE_NVIDIA] = "NVIDIA container tools",
                                    [SOURCE_HUGE_PAGES] = "huge pages"};

static const char *describe_source(const struct fit *fit, struct arena *arena)
{
    static const struct {
        uint32_t trait;
        const char *noun;
    } refinements[] = {{TRAIT_BRIDGE, "bridge"},
                       {TRAIT_UNMOUNTED, "mounted path"},
                       {TRAIT_VLAN_FILTERING, "VLAN filtering on bridge"},
                       {TRAIT_INFINIBAND, "InfiniBand interface"},
                       {TRAIT_SRIOV, "SR-IOV interface"},
                       {TRAIT_VITAL, "spare interface"},
                       {TRAIT_PORT, "unbridged, unbonded interface"},
                       {TRAIT_CHARACTER, "character device"},
                       {TRAIT_BLOCK, "block device"}};
    const char *noun = fit->lacking == TRAIT_TPM_PROXY ? "kernel module tpm_vtpm_proxy" : nouns[fit->need->kind];
    for (size_t i = 0; i < countof(refinements); i++) {
        if ((fit->lacking & refinements[i].trait) != 0) {
            noun = refinements[i].noun;
            break;
        }
    }
    return str_empty(fit->source) ? noun : arena_printf(arena, "%s \"%.200s\"", noun, fit->source);
}

/* Returns NULL for the need of a device. */
static const char *explain_key(const struct fit *fit, struct arena *arena)
{
    const struct need *need = fit->need;
    const bool is_known = fit->cause != FIT_UNREPORTED;
    const char *unknown = "has not reported whether it has";
    switch (need->kind) {
    case SOURCE_CPUS:
    case SOURCE_MODULES:
        return arena_printf(arena, "%s the %s %.200s of %s", is_known ? "lacks some of" : unknown, nouns[need->kind],
                            need->name, need->device);
    case SOURCE_NVIDIA:
    case SOURCE_HUGE_PAGES:
        return arena_printf(arena, "%s %s for %s", is_known ? "has no" : unknown, nouns[need->kind], need->device);
    default:
        return NULL;
    }
}

const char *fit_explain(const struct fit *fit, struct arena *arena)
{
    const struct need *need = fit->need;
    covey_assert(need != NULL);
    const char *of_key = explain_key(fit, arena);
    if (of_key != NULL) {
        return of_key;
    }
    const char *user = need->network != NULL && !str_eq(need->network, fit->source)
                           ? arena_printf(arena, "device \"%s\" on network \"%s\"", need->device, need->network)
                           : arena_printf(arena, "device \"%s\"", need->device);
    switch (fit->cause) {
    case FIT_UNREPORTED:
        return arena_printf(arena, "has not reported whether it has the %s for %s", describe_source(fit, arena), user);
    case FIT_NETWORK_FAULT:
        return arena_printf(arena, "is not on the LAN \"%s\" of device \"%s\"", need->network, need->device);
    case FIT_NETWORK_DOUBT:
        return arena_printf(arena, "may not be on the LAN \"%s\" of device \"%s\"", need->network, need->device);
    case FIT_POOL_BROKEN:
        return arena_printf(arena, "its storage pool \"%s\" does not work", fit->source);
    case FIT_POOL_DAMAGED:
        return arena_printf(arena, "its storage pool \"%s\" has lost data", fit->source);
    case FIT_POOL_FULL:
        return arena_printf(arena, "its storage pool \"%s\" is full", fit->source);
    case FIT_POOL_TOO_SMALL:
        return arena_printf(arena, "its storage pool \"%s\" has too little free space for the instance's data",
                            fit->source);
    case FIT_POOL_TIGHT:
        return arena_printf(arena, "the instance's data would almost fill its storage pool \"%s\"", fit->source);
    case FIT_DISK_FAULT:
        return "has a failing disk";
    case FIT_POOL_ALMOST_FULL:
        return arena_printf(arena, "its storage pool \"%s\" is almost full", fit->source);
    default:
        return arena_printf(arena, "has no %s for %s", describe_source(fit, arena), user);
    }
}
