/* Hands the instances that this member has started without a leader over to the first leader. */
#include "private.h"

#include "server/agent/instance/own_runs.h"
#include "server/cluster/members.h"
#include "server/core/base/cluster_calls.h"
#include "server/core/base/phase.h"

typedef Covey__Internal__V1__ReportStartResponse Verdict;

static InstanceSpec spec_of(const BootEntry *start)
{
    InstanceSpec spec = COVEY__INTERNAL__V1__INSTANCE_SPEC__INIT;
    spec.project = start->project;
    spec.name = start->name;
    spec.operation = start->operation;
    return spec;
}

static Covey__Internal__V1__StartInstanceResponse *find_run(const BootEntry *start, struct arena *arena)
{
    const InstanceSpec spec = spec_of(start);
    return host_run_find(the_daemon->host, &spec, arena);
}

static int stop_run(const BootEntry *start, const Verdict *verdict, struct arena *arena, struct error *err)
{
    Covey__Internal__V1__StopInstanceRequest request = COVEY__INTERNAL__V1__STOP_INSTANCE_REQUEST__INIT;
    InstanceSpec spec = spec_of(start);
    log_warn("instances.without_quorum", "instance=%s project=%s text=\"stopping the instance, because %s\"",
             start->name, start->project, verdict->stop_reason);
    request.spec = &spec;
    request.final_stop = verdict->final_stop;
    request.timeout_ms = verdict->timeout_ms;
    spec.generation = verdict->generation;
    if (host_run_stop(the_daemon->host, &request, arena, ERROR_IGNORED) == STATUS_OK) {
        return STATUS_OK;
    }
    request.force = true;
    spec.generation = 0; /* the host is ahead of a database that was restored from a backup */
    return host_run_stop(the_daemon->host, &request, arena, err);
}

static int hand_over(BootEntry *start, struct arena *arena, struct error *err)
{
    Covey__Internal__V1__ReportStartRequest request = COVEY__INTERNAL__V1__REPORT_START_REQUEST__INIT;
    ProtobufCMessage *answer = NULL;
    request.entry = start;
    request.started = find_run(start, arena);
    if (request.started == NULL) {
        return STATUS_OK;
    }
    if (daemon_phase() == DAEMON_REMOVED) {
        return stop_run(start, &(Verdict){.stop_reason = "this server was removed from the cluster"}, arena, err);
    }
    if (ask_cluster(NULL, "covey.internal.v1.Boot", "ReportStart", &request.base, &answer, arena, err) != STATUS_OK) {
        return (int)err->code;
    }
    const Verdict *verdict = (const Verdict *)answer;
    return str_empty(verdict->stop_reason) ? STATUS_OK : stop_run(start, verdict, arena, err);
}

/* Sets the entry to NULL when it is done. These run in parallel, so a slow shutdown leaves no second copy running. */
static void hand_over_entry(void *ud, size_t index, struct arena *arena)
{
    BootEntry **start = &((BootList *)ud)->entries[index];
    struct error err = ERROR_INIT;
    if (hand_over(*start, arena, &err) == STATUS_OK) {
        *start = NULL;
    } else if (err.cause != CAUSE_BUSY) {
        log_info("instances.without_quorum", "instance=%s project=%s error=\"%s\"", (*start)->name, (*start)->project,
                 err.text);
    }
}

bool boot__hand_over(struct arena *arena)
{
    BootList *starts = boot__load(BOOT_FILE_STARTS, arena);
    const size_t count = starts->n_entries;
    struct error err = ERROR_INIT;
    if (count == 0) {
        return true;
    }
    crash_point("boot:hand-over");
    members_each(count, hand_over_entry, starts);
    starts->n_entries = 0;
    for (size_t i = 0; i < count; i++) {
        if (starts->entries[i] != NULL) {
            starts->entries[starts->n_entries++] = starts->entries[i];
        }
    }
    if (starts->n_entries < count && boot__store_starts(starts, arena, &err) != STATUS_OK) {
        log_warn("instances.without_quorum", "error=\"%s\"", err.text);
        return false;
    }
    return starts->n_entries == 0;
}
