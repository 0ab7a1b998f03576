/* See network_resolver.h. */
#include "network_resolver.h"

#include "covey/version.h"
#include "host_names.h"
#include "proto/core/cleanup.h"
#include "proto/core/program.h"
#include "server/agent/system/detached.h"

#include <signal.h>
#include <string.h>
#include <sys/pidfd.h>

enum { ARGUMENT_COUNT = 9, MESSAGES_BYTES_MAX = 4096 };

bool resolver__is_wanted(const struct network *network)
{
    return !host_names__read_raw_option(network, "port", NULL);
}

static int open_process(const struct network *network, int *pid)
{
    AUTO(free_memory) char *path = xasprintf("%s/covey-dns.pid", network->dir);
    return detached_find("--pid-file=", path, pid);
}

/* dnsmasq has only DNSMASQ_PORT on the addresses and interfaces that raw.dnsmasq adds. */
static const char *further_listeners(const struct network *network, struct arena *arena)
{
    struct buf items = {0};
    host_names__read_raw_option(network, "listen-address", &items);
    host_names__read_raw_option(network, "interface", &items);
    const char *text = arena_strdup(arena, items.len > 0 ? items.data : ",");
    buf_free(&items);
    return text;
}

/* The list ends with NULL, and leaves its first item to the caller. */
static const char **make_arguments(const struct network *network, struct arena *arena)
{
    const bool is_overlay = network->driver->spans_cluster;
    const char *domain = network__get(network, "dns.domain");
    const size_t length = strlen(domain) - (domain[strlen(domain) - 1] == '.');
    const char **list = arena_alloc(arena, (ARGUMENT_COUNT + 1) * sizeof *list);
    size_t count = 1;
    list[count++] = arena_printf(arena, "--pid-file=%s/covey-dns.pid", network->dir);
    list[count++] = COVEY_VERSION;
    list[count++] = arena_printf(arena, "%d", network->dns_pid);
    list[count++] = network->name;
    list[count++] = arena_printf(arena, "%s/%s", network->dir, is_overlay ? OVERLAY_NAMES_DIRECTORY : "dnsmasq.hosts");
    list[count++] = str_eq(network__get(network, "dns.mode"), "none") ? "" : arena_strndup(arena, domain, length);
    list[count++] = is_overlay || network__names_instances(network) ? "labels" : "client-names";
    list[count++] = further_listeners(network, arena);
    list[count] = NULL;
    return list;
}

bool resolver__is_missing(const struct network *network)
{
    if (!resolver__is_wanted(network)) {
        return false;
    }
    AUTO(arena_clear) struct arena arena;
    arena_init(&arena);
    int pid = 0;
    AUTO(close_descriptor) const int process = open_process(network, &pid);
    return process < 0 || !detached_has_arguments(pid, make_arguments(network, &arena) + 1);
}

int resolver__start(const struct network *network, struct error *err)
{
    if (!resolver__is_wanted(network)) {
        return STATUS_OK;
    }
    AUTO(free_memory) char *program = program_find("covey-dns", err);
    if (program == NULL) {
        return (int)err->code;
    }
    AUTO(arena_clear) struct arena arena;
    arena_init(&arena);
    const char **arguments = make_arguments(network, &arena);
    arguments[0] = program;
    struct process_result result;
    char cause[PROGRAM_CAUSE_BYTES];
    int status = process_run(arguments, (const char *const[]){"LC_ALL=C", NULL}, NULL, MESSAGES_BYTES_MAX,
                             NETWORK_DNS_START_MS_MAX, &result, err);
    if (status == STATUS_OK && result.exit_code != 0) {
        status = error_set(err, STATUS_FAILED_PRECONDITION, "Failed to start the DNS server of network \"%s\": %s",
                           network->name, program_cause(result.err.data, cause));
    }
    process_result_free(&result);
    return status;
}

void resolver__stop(const struct network *network)
{
    int pid = 0;
    AUTO(close_descriptor) const int process = open_process(network, &pid);
    pidfd_send_signal(process, SIGKILL, NULL, 0); /* It has no state, and may hang. */
    detached_stop(process, NETWORK_DNS_STOP_MS_MAX);
}
