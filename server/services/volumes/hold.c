/* Begins the jobs that replace or move a volume's content. Their claims exclude new attachments, and the members'
 * hosts know which instances are running with the volume. On the leader; thread: any. */
#include "volumes.h"

#include "files.h"
#include "proto/rpc/refusal.h"
#include "server/cluster/agents.h"
#include "server/cluster/members.h"
#include "server/services/pools/rules.h"
#include "shown_users.h"
#include <string.h>

struct holding {
    struct arena *arena;
    const struct volume *volume;
    struct volume_user *users;
    size_t count;
    Covey__Internal__V1__VolumeSpec *spec;
    bool may_be_lost; /* the job replaces the volume without reading it */
};

static int read_users(struct sql *sql, void *ud, struct error *err)
{
    struct holding *in = ud;
    if (volume_users(sql, in->volume, in->arena, &in->users, &in->count, err) != STATUS_OK) {
        return (int)err->code;
    }
    return volume_spec(sql, in->volume, in->arena, &in->spec, err);
}

static int refuse_running(const struct holding *in, const char *name, struct error *err)
{
    if (!volume_user_name_is_shown(in->users, in->count, name, in->arena)) {
        return error_because(err, CAUSE_IN_USE, STATUS_FAILED_PRECONDITION,
                             "Storage volume \"%s\" is used by a running instance of another project",
                             in->volume->name);
    }
    return error_because(err, CAUSE_IN_USE, STATUS_FAILED_PRECONDITION,
                         "Storage volume \"%s\" is used by the running instance \"%s\"", in->volume->name, name);
}

static int check_member(const struct holding *in, uint64_t member, struct error *err)
{
    Covey__Internal__V1__VolumeUsage *answer = NULL;
    struct error why = ERROR_INIT;
    const int status = agent_get_volume_usage(to_agent(member, in->arena, 0), in->spec, &answer, &why);
    if (status == STATUS_NOT_FOUND && in->may_be_lost) {
        return STATUS_OK;
    }
    if (status != STATUS_OK) {
        *err = why;
        return status;
    }
    return str_empty(answer->user) ? STATUS_OK : refuse_running(in, answer->user, err);
}

/* Every member with an instance that attaches the volume is asked once. */
static int check_other_members(const struct holding *in, struct error *err)
{
    uint64_t *asked = arena_alloc(in->arena, (in->count + 1) * sizeof *asked);
    size_t count = 0;
    for (size_t i = 0; i < in->count; i++) {
        const uint64_t member = in->users[i].member;
        size_t k = 0;
        while (k < count && asked[k] != member) {
            k++;
        }
        if (k < count || in->users[i].instance == 0 || member == in->volume->member) {
            continue;
        }
        asked[count++] = member;
        if (!member_online(the_daemon, member)) {
            return error_because(
                err, CAUSE_MEMBER_OFFLINE, STATUS_FAILED_PRECONDITION,
                "Storage volume \"%s\" may be in use by %s, whose cluster member is offline", in->volume->name,
                volume_user_is_shown(&in->users[i], NULL, in->arena) ? in->users[i].url : VOLUME_HIDDEN_USER);
        }
        if (check_member(in, member, err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    return STATUS_OK;
}

static int read_saved_state(struct sql *sql, void *ud, struct error *err)
{
    const struct holding *in = ud;
    return volume_check_no_saved_state(sql, in->volume, NULL, in->arena, err);
}

static int check_unused(struct holding *in, enum job_kind kind, struct error *err)
{
    if (daemon_read(the_daemon, DB_LINEARIZABLE, read_users, in, NULL, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (in->count > 0 && in->users->server) {
        return error_because(err, CAUSE_IN_USE, STATUS_FAILED_PRECONDITION,
                             "Storage volume \"%s\" is used by LXD itself", in->volume->name);
    }
    if (check_member(in, in->volume->member, err) != STATUS_OK ||
        (in->volume->concurrent && check_other_members(in, err) != STATUS_OK)) {
        return (int)err->code;
    }
    const bool keeps_content = kind == JOB_VOLUME_MOVE || kind == JOB_VOLUME_REMAP;
    return keeps_content ? STATUS_OK : daemon_read(the_daemon, DB_LINEARIZABLE, read_saved_state, in, NULL, err);
}

/* The instances are claimed for the check, because one that is being restarted or moved only seems to be stopped. */
int volume_hold(const struct volume *volume, enum job_kind kind, int64_t source, struct job **out, struct error *err)
{
    AUTO(arena_clear) struct arena arena;
    arena_init(&arena);
    struct holding in = {.arena = &arena, .volume = volume, .may_be_lost = kind == JOB_VOLUME_RECOVER};
    struct job_request request = {.wait = JOB_WAIT_USER};
    if (daemon_read(the_daemon, DB_LINEARIZABLE, read_users, &in, NULL, err) != STATUS_OK) {
        return (int)err->code;
    }
    job_request_add(&request, (struct job_claim){.kind = kind, .id = volume->id}, &arena);
    if (source != 0) {
        job_request_add(&request, (struct job_claim){.kind = JOB_VOLUME_COPY, .id = source}, &arena);
    }
    for (size_t i = 0; i < in.count; i++) {
        if (in.users[i].instance != 0) {
            job_request_add(&request, (struct job_claim){.kind = JOB_INSPECT, .id = in.users[i].instance}, &arena);
        }
    }
    if (job_begin(&request, out, err) != STATUS_OK) {
        return (int)err->code;
    }
    const int status = check_unused(&in, kind, err);
    job_release(*out, JOB_INSPECT);
    if (status != STATUS_OK || volume_files_end_visits(volume, err) != STATUS_OK) {
        job_end(out);
        return (int)err->code;
    }
    return STATUS_OK;
}

static int hold_all(const struct volume *const *volumes, size_t count, struct job_claim claim, struct job **out,
                    struct error *err)
{
    AUTO(free_memory) struct job_claim *claims = xcalloc(count + 1, sizeof *claims);
    struct job_request request = {.claims = claims, .count = count, .wait = JOB_WAIT_USER, .is_nested = true};
    for (size_t i = 0; i < count; i++) {
        claims[i] = claim;
        claims[i].id = volumes[i]->id;
    }
    if (job_begin(&request, out, err) != STATUS_OK) {
        return (int)err->code;
    }
    for (size_t i = 0; i < count; i++) {
        if (volume_files_end_visits(volumes[i], err) != STATUS_OK) {
            job_end(out);
            return (int)err->code;
        }
    }
    return STATUS_OK;
}

int volumes_hold_attached(const struct volume *const *volumes, size_t count, enum job_kind kind, struct job **out,
                          struct error *err)
{
    return hold_all(volumes, count, (struct job_claim){.kind = kind}, out, err);
}

int volumes_hold_for_move(const struct volume *const *volumes, size_t count, const char *instance, struct job **out,
                          struct error *err)
{
    return hold_all(volumes, count, (struct job_claim){.kind = JOB_VOLUME_MOVE, .instance = instance}, out, err);
}

int volume_check_no_saved_state(struct sql *sql, const struct volume *volume, const struct caller *caller,
                                struct arena *arena, struct error *err)
{
    struct volume_user *users = NULL;
    size_t count = 0;
    int status = volume_users(sql, volume, arena, &users, &count, err);
    for (size_t i = 0; i < count && status == STATUS_OK; i++) {
        struct sql_stmt *s =
            sql_query(sql, "SELECT name FROM instances WHERE id = ?1 AND stateful", "i", users[i].instance);
        const char *name = sql_next(s) ? arena_strdup(arena, sql_text(s, 0)) : NULL;
        status = sql_done(s, err);
        if (status == STATUS_OK && name != NULL) {
            const char *user = volume_user_is_shown(&users[i], caller, arena)
                                   ? arena_printf(arena, "instance \"%s\"", name)
                                   : VOLUME_HIDDEN_USER;
            error_because(err, CAUSE_IN_USE, STATUS_FAILED_PRECONDITION,
                          "Storage volume \"%s\" is used by the saved state of %s: start that instance, and stop it",
                          volume->name, user);
            return error_hint_shell(err, " without --stateful");
        }
    }
    return status;
}

int volume_check_pool_mounted(uint64_t member, const Covey__Internal__V1__VolumeSpec *volume, struct error *err)
{
    if (pool_driver_remote(volume->pool->driver) || !member_online(the_daemon, member)) {
        return STATUS_OK;
    }
    struct arena arena;
    struct error why = ERROR_INIT;
    arena_init(&arena);
    const int status = agent_get_volume_usage(to_agent(member, &arena, 0), volume, NULL, &why);
    arena_clear(&arena);
    if (status != STATUS_FAILED_PRECONDITION) {
        return STATUS_OK;
    }
    *err = why;
    return status;
}
