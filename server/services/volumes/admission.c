/* See admission.h. */
#include "admission.h"

#include "nfs.h"
#include "proto/core/hint.h"
#include "server/core/base/entering.h"
#include "server/model/storage/storage_keys.h"
#include "server/model/storage/volume_limit.h"
#include "server/services/pools/size_limits.h"
#include "server/services/snapshots/names.h"

#include "server/cluster/members.h"
#include "server/core/base/project.h"
#include "server/core/base/quota.h"
#include "server/core/base/restrictions.h"
#include "server/model/storage/volume_contents.h"
#include "server/services/pools/pools.h"
#include <stdatomic.h>
#include <stdlib.h>
#include <string.h>

struct check {
    const struct volume_admission *in;
    struct arena *arena;
    const struct settings *stored; /* values that are not checked again */
    struct settings changed;       /* the others, without volatile.* keys */
    const char *protected_key;     /* a volatile.* key that the request sets, or NULL */
    const char *driver;
};

static atomic_bool changed_since, waived_since; /* both are reset by volume_take_changes() */

void volume_note_change(void)
{
    atomic_store(&changed_since, true);
}

bool volume_take_changes(bool *waived)
{
    *waived = atomic_exchange(&waived_since, false);
    return atomic_exchange(&changed_since, false);
}

static bool is_tenant(const struct volume_admission *in)
{
    return in->caller != NULL && in->caller->restricted;
}

/* Whether this is an administrator's import, which gets a warning instead of the refusal in `err`. */
static bool is_waived(const struct volume_admission *in, struct error *err)
{
    if (!in->from_backup || is_tenant(in)) {
        return false;
    }
    log_warn("volume.import", "volume=%s accepted_despite=\"%s\"", in->next->name, err->text);
    atomic_store(&waived_since, true);
    *err = (struct error)ERROR_INIT;
    return true;
}

/* ---- sizes and counts ---- */

int volume_admit_counts(size_t config_keys, size_t snapshots, struct error *err)
{
    if (settings_check_count(config_keys, 0, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (snapshots > SNAPSHOTS_MAX) {
        return error_set(err, STATUS_INVALID_ARGUMENT, "Too many snapshots (at most %d)", SNAPSHOTS_MAX);
    }
    return STATUS_OK;
}

static int check_sizes(const struct volume_admission *in, struct error *err)
{
    if (volume_admit_counts(in->next->config.count, in->snapshot_count, err) != STATUS_OK) {
        return (int)err->code;
    }
    for (size_t i = 0; i < in->snapshot_count; i++) {
        if (volume_admit_counts(in->snapshots[i].config.count, 0, err) != STATUS_OK) {
            return error_prefix(err, "Snapshot \"%.64s\"", in->snapshots[i].name);
        }
    }
    return STATUS_OK;
}

/* ---- validity ---- */

static void find_changed(struct check *check)
{
    const struct settings changed = settings_changed(check->stored, &check->in->next->config, check->arena);
    for (size_t i = 0; i < changed.count; i++) {
        const struct setting *item = &changed.items[i];
        if (str_prefix(item->key, "volatile.")) {
            check->protected_key = item->key;
        } else {
            settings_set(&check->changed, item->key, item->value, check->arena);
        }
    }
}

static int check_content_type(const struct check *check, struct error *err)
{
    const struct volume *next = check->in->next;
    const struct volume *current = check->in->current;
    if (current != NULL && !str_eq(volume_content(current), volume_content(next))) {
        return error_invalid(err, "content_type", "The volume is of content type \"%s\" and its source of \"%s\"",
                             volume_content(current), volume_content(next));
    }
    if (!next->block) {
        return STATUS_OK;
    }
    if (str_eq(check->driver, "cephfs")) {
        return error_invalid(err, "content_type", "A %s pool has only volumes of content type \"filesystem\"",
                             check->driver);
    }
    if (current != NULL && next->iso && volume_size(&current->config) != volume_size(&next->config)) {
        return error_invalid(err, "config.size", "The size of a volume of content type \"iso\" cannot change");
    }
    if (volume_flag(&check->changed, VOLUME_SHIFTED) || volume_flag(&check->changed, VOLUME_UNMAPPED)) {
        return error_invalid(err, "config",
                             VOLUME_SHIFTED " and " VOLUME_UNMAPPED
                                            " are only for volumes of content type \"filesystem\"");
    }
    return STATUS_OK;
}

static int check_keys_have_effect(const struct check *check, struct error *err)
{
    for (size_t i = 0; i < check->changed.count && check->in->strict; i++) {
        const struct setting *item = &check->changed.items[i];
        if (storage_key_check_effect(item->key, item->value, err) != STATUS_OK) {
            return (int)err->code;
        }
        if (check->in->current != NULL && str_prefix(item->key, "initial.") && !str_empty(item->value)) {
            error_invalid(err, "config", "%s would have no effect, because it applies only to a new volume", item->key);
            return error_hint(err, "run chown or chmod in an instance that attaches the volume");
        }
    }
    return STATUS_OK;
}

static int check_size_has_effect(struct sql *sql, const struct check *check, struct error *err)
{
    const struct volume_admission *in = check->in;
    const struct volume *now = in->current, *next = in->next;
    const bool arrives = now != NULL ? now->pool_id != next->pool_id || now->project_id != next->project_id
                                     : !in->is_copy_in_pool || is_tenant(in);
    if (next->block || !(in->strict || is_tenant(in))) {
        return STATUS_OK;
    }
    return size_limits_check(sql, next->pool_id, "size",
                             settings_get(arrives ? &next->config : &check->changed, "size"), err);
}

static int check_size_limit(const struct check *check, struct error *err)
{
    const struct volume_admission *in = check->in;
    const char *stored = in->is_empty ? NULL : settings_get(check->stored, "size");
    if (volume_limit_check_text("The size of a volume", settings_get(&in->next->config, "size"), stored, err) ==
            STATUS_OK ||
        is_waived(in, err)) {
        return STATUS_OK;
    }
    return error_field(err, "config.size");
}

static int check_validity(struct sql *sql, const struct check *check, struct error *err)
{
    const struct volume_admission *in = check->in;
    const struct volume *next = in->next;
    if ((in->current == NULL || !str_eq(in->current->name, next->name)) &&
        volume_name_check(next->name, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (volume_config_check(&check->changed, err) != STATUS_OK ||
        volume_config_fits(&check->changed, check->stored, check->driver, err) != STATUS_OK ||
        check_content_type(check, err) != STATUS_OK || volume_admit_nfs(sql, in, check->driver, err) != STATUS_OK ||
        check_size_limit(check, err) != STATUS_OK || check_size_has_effect(sql, check, err) != STATUS_OK ||
        check_keys_have_effect(check, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (volume_flag(&next->config, VOLUME_SHIFTED) && volume_flag(&next->config, VOLUME_UNMAPPED)) {
        return error_invalid(err, "config", VOLUME_UNMAPPED " and " VOLUME_SHIFTED " are mutually exclusive");
    }
    for (size_t i = 0; i < in->snapshot_count; i++) {
        if (snapshot_name_check(in->snapshots[i].name, err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    return STATUS_OK;
}

/* ---- restrictions ---- */

/* The members in the project's restricted.cluster.groups; *out stays NULL when the project may use all. */
static int load_allowed_members(struct sql *sql, const struct restrictions *restrictions, struct arena *arena,
                                uint64_t **out, size_t *count, struct error *err)
{
    const char *groups = restriction_value(restrictions, "restricted.cluster.groups");
    *out = NULL;
    *count = 0;
    if (!restrictions->on || str_empty(groups)) {
        return STATUS_OK;
    }
    *out = arena_grow(arena, NULL, 0, sizeof **out);
    struct sql_stmt *s = sql_query(
        sql, "SELECT node_id, name FROM nodes_cluster_groups JOIN cluster_groups ON id = group_id ORDER BY node_id",
        "");
    while (sql_next(s)) {
        if (list_names(groups, sql_text(s, 1))) {
            *out = arena_grow(arena, *out, *count, sizeof **out);
            (*out)[(*count)++] = (uint64_t)sql_int(s, 0);
        }
    }
    return sql_done(s, err);
}

static bool has_member(const uint64_t *members, size_t count, uint64_t member)
{
    for (size_t i = 0; i < count; i++) {
        if (members[i] == member) {
            return true;
        }
    }
    return false;
}

static int check_member(struct sql *sql, const struct check *check, const struct restrictions *restrictions,
                        struct error *err)
{
    const struct volume_admission *in = check->in;
    const bool stays = in->current != NULL && in->current->member == in->next->member &&
                       in->current->project_id == in->next->project_id;
    /* It follows an instance, whose placement will choose an allowed member. */
    const bool awaits_placement = in->current != NULL && in->next->member == 0;
    if (!is_tenant(in) || stays || awaits_placement || pool_driver_remote(check->driver)) {
        return STATUS_OK;
    }
    if (in->targeted && restriction_blocks(restrictions, "restricted.cluster.target")) {
        return error_because(err, CAUSE_RESTRICTED, STATUS_PERMISSION_DENIED,
                             "This project doesn't allow cluster member targeting");
    }
    uint64_t *allowed = NULL;
    size_t count = 0;
    if (load_allowed_members(sql, restrictions, check->arena, &allowed, &count, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (allowed == NULL || has_member(allowed, count, in->next->member)) {
        return STATUS_OK;
    }
    char *name = NULL;
    if (sql_get_text(sql, &name, err, "SELECT name FROM nodes WHERE id = ?1", "i", (int64_t)in->next->member) ==
        STATUS_OK) {
        error_because(err, CAUSE_RESTRICTED, STATUS_PERMISSION_DENIED,
                      "Project isn't allowed to use this cluster member: \"%s\"", name);
    }
    free(name);
    return (int)err->code;
}

/* Files of an unmapped volume can belong to the host's root and can be device nodes, like a privileged container's. */
static bool gains_host_ids(const struct check *check)
{
    const struct volume_admission *in = check->in;
    const bool arrives = in->external || (in->current != NULL && in->current->project_id != in->next->project_id);
    if (in->source_unmapped || volume_flag(arrives ? &in->next->config : &check->changed, VOLUME_UNMAPPED)) {
        return true;
    }
    for (size_t i = 0; i < in->snapshot_count && arrives; i++) {
        if (volume_flag(&in->snapshots[i].config, VOLUME_UNMAPPED)) {
            return true;
        }
    }
    return false;
}

/* Scheduled backups are requested in the volume's project, so another project's restriction has to apply here. */
static bool schedules_backups(const struct check *check)
{
    const char *schedule = settings_get(&check->changed, "backups.schedule");
    return (!str_empty(schedule) && !str_eq(schedule, "@never")) ||
           !str_empty(settings_get(&check->changed, "backups.target"));
}

static int check_restrictions_of(struct sql *sql, const struct check *check, int64_t project, struct error *err)
{
    *err = (struct error)ERROR_INIT;
    const struct volume_admission *in = check->in;
    struct restrictions restrictions;
    if (restrictions_load_for(sql, project, is_tenant(in), &restrictions, check->arena, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (!restrictions.on) {
        return STATUS_OK;
    }
    if (check_member(sql, check, &restrictions, err) != STATUS_OK) {
        return (int)err->code;
    }
    char *name = NULL;
    if (sql_get_text(sql, &name, err, "SELECT name FROM projects WHERE id = ?1", "i", project) != STATUS_OK) {
        return (int)err->code;
    }
    int status = STATUS_OK;
    if (in->snapshot_count > 0 && restriction_blocks(&restrictions, "restricted.snapshots")) {
        status = error_because(err, CAUSE_RESTRICTED, STATUS_PERMISSION_DENIED,
                               "Project \"%s\" doesn't allow for snapshot creation", name);
    } else if (project != in->next->project_id && schedules_backups(check) &&
               restriction_blocks(&restrictions, "restricted.backups")) {
        status = error_because(err, CAUSE_RESTRICTED, STATUS_PERMISSION_DENIED,
                               "Project \"%s\" doesn't allow for backup creation", name);
    } else if (in->current != NULL && in->current->project_id != in->next->project_id &&
               entering_check_schedules(&restrictions, name, &in->next->config, err) != STATUS_OK) {
        status = (int)err->code;
    } else if (gains_host_ids(check) && restriction_blocks(&restrictions, "restricted.containers.privilege")) {
        status = error_set(
            err, STATUS_PERMISSION_DENIED,
            "Project \"%s\" doesn't allow " VOLUME_UNMAPPED ": it needs restricted.containers.privilege=allow", name);
        if (in->source_unmapped) {
            error_hint(err, "the source has that key, or an existing directory on NFS; an administrator can copy it");
        }
    }
    free(name);
    return status != STATUS_OK && !is_waived(in, err) ? status : STATUS_OK;
}

/* A project without features.storage.volumes uses the volumes of the default one: the restrictions of both apply. */
static int check_restrictions(struct sql *sql, const struct check *check, struct error *err)
{
    const struct volume_admission *in = check->in;
    int64_t requested = in->next->project_id;
    if (in->project != NULL && project_id(sql, in->project, &requested, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (requested != in->next->project_id && check_restrictions_of(sql, check, requested, err) != STATUS_OK) {
        return (int)err->code;
    }
    return check_restrictions_of(sql, check, in->next->project_id, err);
}

/* ---- protected keys and quotas ---- */

static int check_protected_keys(const struct check *check, struct error *err)
{
    if (check->protected_key == NULL) {
        return STATUS_OK;
    }
    return error_invalid(err, "config", "Invalid option for volume: \"%.200s\" (only the server sets volatile.* keys)",
                         check->protected_key);
}

static int check_quota(struct sql *sql, const struct volume_admission *in, struct error *err)
{
    const struct volume *next = in->next;
    const bool is_new = in->current == NULL || in->current->project_id != next->project_id;
    const char *after = settings_get(&next->config, "size");
    const struct quota_volume_claim claim = {.id = in->current != NULL ? in->current->id : 0,
                                             .name = next->name,
                                             .pool_before = is_new ? 0 : in->current->pool_id,
                                             .pool_after = next->pool_id,
                                             .before = is_new ? &(struct settings){} : &in->current->config,
                                             .after = &next->config};
    const int status = quota_check_volume(sql, next->project_id, &claim, err);
    const bool size_is_zero = after != NULL && volume_size(&next->config) == 0;
    return status != STATUS_OK && size_is_zero && is_waived(in, err) ? STATUS_OK : status;
}

static int check_initial(const struct check *check, struct error *err)
{
    for (size_t i = 0; i < check->changed.count; i++) {
        const char *key = check->changed.items[i].key;
        if (str_prefix(key, "initial.") && check->in->next->block) {
            return error_invalid(err, "config", "Volume option \"%s\" needs the content type filesystem", key);
        }
    }
    return STATUS_OK;
}

static int check_all(struct sql *sql, struct check *check, struct error *err)
{
    char *driver = NULL;
    if (check_sizes(check->in, err) != STATUS_OK ||
        sql_get_text(sql, &driver, err, "SELECT driver FROM storage_pools WHERE id = ?1", "i",
                     check->in->next->pool_id) != STATUS_OK) {
        return (int)err->code;
    }
    check->driver = arena_strdup(check->arena, driver);
    free(driver);
    find_changed(check);
    if (check_validity(sql, check, err) != STATUS_OK || check_initial(check, err) != STATUS_OK ||
        check_restrictions(sql, check, err) != STATUS_OK || check_protected_keys(check, err) != STATUS_OK) {
        return (int)err->code;
    }
    return check_quota(sql, check->in, err);
}

int volume_admit(struct sql *sql, const struct volume_admission *admission, struct error *err)
{
    static const struct settings none;
    struct arena arena;
    struct check check = {.in = admission, .arena = &arena, .stored = &none};
    if (admission->current != NULL) {
        check.stored = &admission->current->config;
    } else if (admission->inherited != NULL) {
        check.stored = admission->inherited;
    }
    arena_init(&arena);
    const int status = check_all(sql, &check, err);
    arena_clear(&arena);
    volume_note_change();
    return status;
}

int volume_audit(struct sql *sql, const struct volume *volume, struct arena *arena, struct error *err)
{
    static const struct settings none;
    const struct volume_admission admission = {.next = volume};
    struct check check = {.in = &admission, .arena = arena, .stored = &none};
    find_changed(&check);
    if (volume_config_check(&check.changed, err) != STATUS_OK || check_restrictions(sql, &check, err) != STATUS_OK) {
        return (int)err->code;
    }
    /* A total that exceeds the limit is the project's warning. */
    return volume_size(&volume->config) == 0 ? check_quota(sql, &admission, err) : STATUS_OK;
}

/* ---- the member of a new volume ---- */

struct member_choice {
    struct arena *arena;
    const char *project;
    uint64_t *allowed;
    size_t count;
};

static int read_allowed_members(struct sql *sql, void *ud, struct error *err)
{
    struct member_choice *choice = ud;
    struct restrictions restrictions;
    int64_t project = 0;
    if (project_id(sql, choice->project, &project, err) != STATUS_OK ||
        restrictions_load(sql, project, &restrictions, choice->arena, err) != STATUS_OK) {
        return (int)err->code;
    }
    return load_allowed_members(sql, &restrictions, choice->arena, &choice->allowed, &choice->count, err);
}

int volume_default_member(struct rpc_call *call, const char *project, uint64_t *member, struct error *err)
{
    struct member_choice choice = {.arena = rpc_arena(call), .project = project_or_default(project)};
    *member = member_asked(call);
    if (!rpc_caller(call)->restricted) {
        return STATUS_OK;
    }
    if (daemon_read(the_daemon, DB_LINEARIZABLE, read_allowed_members, &choice, NULL, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (has_member(choice.allowed, choice.count, *member)) {
        return STATUS_OK;
    }
    for (size_t i = 0; i < choice.count; i++) {
        if (member_online(the_daemon, choice.allowed[i])) {
            *member = choice.allowed[i];
            break;
        }
    }
    return STATUS_OK;
}
