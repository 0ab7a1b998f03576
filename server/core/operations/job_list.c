/* See job_list.h. */
#include "job_list.h"

#include "covey/v1/job.rpc.h"
#include "job_report.h"
#include "operations_private.h"
#include "proto/core/time_units.h"
#include "server/core/base/project.h"
#include "server/core/base/timestamp.h"
#include <inttypes.h>
#include <stdcountof.h>

int job_read_object(struct sql *sql, const struct job_claim *claim, struct arena *arena, struct job_object_name *out,
                    struct error *err)
{
    static const char instance[] =
        "SELECT p.name, i.name, '' FROM instances i JOIN projects p ON p.id = i.project_id WHERE i.id = ?1";
    static const char volume[] =
        "SELECT p.name, v.name, o.name FROM storage_volumes v JOIN projects p ON p.id = v.project_id"
        " JOIN storage_pools o ON o.id = v.storage_pool_id WHERE v.id = ?1";
    struct sql_stmt *row =
        sql_query(sql, job_kind_object(claim->kind) == JOB_ON_VOLUME ? volume : instance, "i", claim->id);
    *out = (struct job_object_name){.pool = ""};
    if (sql_next(row)) {
        *out = (struct job_object_name){.project = arena_strdup(arena, sql_text(row, 0)),
                                        .name = arena_strdup(arena, sql_text(row, 1)),
                                        .pool = arena_strdup(arena, sql_text(row, 2))};
    }
    return sql_done(row, err);
}

struct job_listing {
    const Covey__V1__ListJobsRequest *request;
    const struct caller *caller;
    struct arena *arena;
    struct job_report *reports;
    size_t count;
    Covey__V1__Job **jobs; /* for each report; one without claims is not listed */
};

static bool is_listed(const struct job_listing *listing, const char *project)
{
    const Covey__V1__ListJobsRequest *request = listing->request;
    return project != NULL && rpc_sees(listing->caller, project) &&
           (request->all_projects || str_eq(project, project_or_default(request->project)));
}

static int read_claims(struct sql *sql, const struct job_listing *listing, size_t index, struct error *err)
{
    const struct job_report *report = &listing->reports[index];
    Covey__V1__Job *job = listing->jobs[index] = arena_alloc(listing->arena, sizeof *job);
    covey__v1__job__init(job);
    job->claims = arena_alloc(listing->arena, report->count * sizeof(Covey__V1__JobClaim *));
    for (size_t i = 0; i < report->count; i++) {
        struct job_object_name object;
        if (job_read_object(sql, &report->claims[i], listing->arena, &object, err) != STATUS_OK) {
            return (int)err->code;
        }
        if (is_listed(listing, object.project)) {
            Covey__V1__JobClaim *claim = job->claims[job->n_claims++] = arena_alloc(listing->arena, sizeof *claim);
            covey__v1__job_claim__init(claim);
            claim->kind = (char *)job_kind_info(report->claims[i].kind)->name;
            claim->project = (char *)object.project;
            claim->pool = (char *)object.pool;
            claim->name = (char *)object.name;
        }
    }
    return STATUS_OK;
}

static int read_jobs(struct sql *sql, void *ud, struct error *err)
{
    const struct job_listing *listing = ud;
    int64_t project = 0;
    if (!listing->request->all_projects && project_id(sql, listing->request->project, &project, err) != STATUS_OK) {
        return (int)err->code;
    }
    for (size_t i = 0; i < listing->count; i++) {
        if (read_claims(sql, listing, i, err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    return STATUS_OK;
}

static void show_owner(const struct job_listing *listing, size_t index)
{
    struct job_report *report = &listing->reports[index];
    Covey__V1__Job *job = listing->jobs[index];
    job->id = arena_printf(listing->arena, "%012" PRIu64, report->number); /* pages compare the text */
    job->waiting = !report->is_running;
    job->since = timestamp_make(time_unix_ns() - report->age_ms * NS_PER_MS, listing->arena);
    if (report->owner.description != NULL && op__project_visible(listing->caller, report->owner.project)) {
        job->operation = report->owner.operation;
        job->description = (char *)report->owner.description;
        job->caller = report->owner.caller;
        job->may_cancel = report->owner.may_cancel;
    }
}

static void show_blocker(const struct job_listing *listing, uint64_t number, Covey__V1__Job *job)
{
    job->waits_for = (char *)"another job";
    for (size_t i = 0; i < listing->count; i++) {
        const Covey__V1__Job *blocker = listing->jobs[i];
        if (listing->reports[i].number == number && blocker->n_claims > 0) {
            job->blocked_by = blocker->id;
            job->waits_for = str_empty(blocker->operation)
                                 ? arena_printf(listing->arena, "a \"%s\" job", blocker->claims[0]->kind)
                                 : arena_printf(listing->arena, "operation %s", blocker->operation);
        }
    }
}

static void show_awaited_turn(const struct job_listing *listing, uint64_t blocker, Covey__V1__Job *job)
{
    show_blocker(listing, blocker, job);
    job->waits_for = arena_printf(listing->arena, "its turn after %s",
                                  str_empty(job->blocked_by) ? "a related instance" : job->waits_for);
}

static void show_awaited_member(uint64_t id, Covey__V1__Job *job, struct arena *arena)
{
    const struct view *view = view_get();
    const Covey__Internal__V1__ViewMember *member = view_member_by_id(view, id);
    if (member != NULL && daemon_clustered(the_daemon)) {
        job->awaited_member = arena_strdup(arena, member->name);
        job->waits_for = arena_printf(arena, "member %s", member->name);
    } else {
        job->waits_for = (char *)"the host";
    }
    view_unref(view);
}

static int list_jobs(struct rpc_call *call, const Covey__V1__ListJobsRequest *request,
                     Covey__V1__ListJobsResponse **response, struct error *err, void *ud)
{
    struct job_listing listing = {.request = request, .caller = rpc_caller(call), .arena = rpc_arena(call)};
    listing.count = jobs_report(listing.arena, &listing.reports);
    listing.jobs = arena_alloc(listing.arena, (listing.count + 1) * sizeof(Covey__V1__Job *));
    if (daemon_read(the_daemon, DB_LOCAL, read_jobs, &listing, NULL, err) != STATUS_OK) {
        return (int)err->code;
    }
    for (size_t i = 0; i < listing.count; i++) {
        show_owner(&listing, i);
    }
    Covey__V1__ListJobsResponse *out = *response = arena_alloc(listing.arena, sizeof *out);
    covey__v1__list_jobs_response__init(out);
    out->jobs = arena_alloc(listing.arena, (listing.count + 1) * sizeof(Covey__V1__Job *));
    for (size_t i = 0; i < listing.count; i++) {
        const struct job_report *report = &listing.reports[i];
        if (listing.jobs[i]->n_claims == 0) {
            continue;
        }
        if (!report->is_running) {
            show_blocker(&listing, report->blocker, listing.jobs[i]);
        } else if (report->awaits_turn) {
            show_awaited_turn(&listing, report->blocker, listing.jobs[i]);
        } else if (report->awaited_member != 0) {
            show_awaited_member(report->awaited_member, listing.jobs[i], listing.arena);
        }
        out->jobs[out->n_jobs++] = listing.jobs[i];
    }
    return STATUS_OK;
}

void jobs__bind(void)
{
    static const struct rpc_binding bindings[] = {RPC_METHOD(Api_Jobs, ListJobs, list_jobs)};
    rpc_bind("covey.v1.Jobs", bindings, countof(bindings), NULL);
}
