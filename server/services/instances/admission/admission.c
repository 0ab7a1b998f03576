/* See admission.h. Rules come in two generations: those that released versions applied, which hold for every changed
 * value, and newer ones, which also accept what an administrator brings back from a backup, snapshot or copy. */
#include "admission.h"

#include "admission_audit.h"
#include "by_type.h"
#include "effects.h"
#include "ineffective_sizes.h"
#include "nics.h"
#include "proto/core/hint.h"
#include "proto/rpc/refusal.h"
#include "server/core/base/entering.h"
#include "server/core/base/keys.h"
#include "server/core/base/quota.h"
#include "server/model/keys/spelling.h"
#include "server/services/instances/policy/restricted.h"
#include "server/services/instances/rules.h"
#include "server/services/networks/addresses/devices.h"
#include "server/services/networks/addresses/former_names.h"
#include "server/services/networks/addresses/isolated_nics.h"
#include "server/services/networks/addresses/proxy_ports.h"
#include "server/services/networks/addresses/proxy_tenants.h"
#include "server/services/snapshots/names.h"
#include "server/services/volumes/admission.h"
#include "server/services/volumes/bindings.h"
#include "server/services/volumes/devices.h"
#include "server/services/volumes/namesakes.h"
#include "server/services/volumes/shared_disks.h"
#include "without_quorum.h"
#include <string.h>

static const struct spec no_settings;

struct check {
    const struct admission *admission;
    struct arena *arena;
    const struct spec *own, *expanded; /* as they are stored; empty for a new instance */
    bool enters_project;               /* it is new, or comes from another project */
    struct restrictions rules;
    struct restricted_subject subject;
    const struct spec *accepted; /* values that the newer rules accept because they were stored before */
};

/* ---- sizes and counts ---- */

int admission_check_size(size_t key_count, void *device_entries, size_t device_count, size_t profile_count,
                         struct error *err)
{
    if (profile_count > INSTANCE_PROFILES_MAX) {
        return error_invalid(err, "profiles", "Too many profiles (at most %d)", INSTANCE_PROFILES_MAX);
    }
    return spec_check_maps(key_count, device_entries, device_count, err);
}

/* Merging a request into stored settings can exceed a limit that the request alone does not. */
static int check_growth(const struct spec *before, const struct spec *after, struct error *err)
{
    return settings_check_count(after->config.count > before->config.count ? after->config.count : 0,
                                after->devices.count > before->devices.count ? after->devices.count : 0, err);
}

/* ---- validity ---- */

static int check_own_values(const struct spec *before, const struct spec *after, bool profile, struct arena *arena,
                            struct error *err)
{
    const struct settings config = settings_changed(&before->config, &after->config, arena);
    const struct device_set devices = devices_changed(&before->devices, &after->devices, arena);
    if (config_check(&config, profile, err) != STATUS_OK) {
        return (int)err->code;
    }
    return device_set_check(&devices, false, err);
}

static const char *root_pool(const struct spec *expanded)
{
    const struct device_settings *root = root_device(&expanded->devices);
    return root != NULL ? settings_get(&root->options, "pool") : NULL;
}

static const char *root_size(const struct spec *spec)
{
    const struct device_settings *root = root_device(&spec->devices);
    return root != NULL ? settings_get(&root->options, "size") : NULL;
}

static int check_units(const char *device_type, const struct settings *stored, const struct settings *next,
                       struct error *err)
{
    for (size_t i = 0; i < next->count; i++) {
        const struct setting *one = &next->items[i];
        if ((stored == NULL || !str_eq(settings_get(stored, one->key), one->value)) &&
            spelling_check_unit(device_type, one->key, one->value, err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    return STATUS_OK;
}

/* Only for values that are typed now: a stored one may have been harmless, such as a size on a pool without quotas. */
static int check_usable_sizes(const struct spec *stored, const struct spec *next, struct error *err)
{
    if (spelling_check_size(settings_get(&next->config, "limits.memory"),
                            settings_get(&stored->config, "limits.memory"), "MiB", err) != STATUS_OK) {
        return error_prefix(err, "Invalid config: limits.memory");
    }
    if (spelling_check_size(root_size(next), root_size(stored), "GiB", err) != STATUS_OK) {
        return error_prefix(err, "Invalid devices: size of the root disk");
    }
    for (size_t i = 0; i < next->devices.count; i++) {
        const struct device_settings *device = &next->devices.items[i];
        const struct device_settings *old = devices_find(&stored->devices, device->name);
        if (check_units(settings_get(&device->options, "type"), old != NULL ? &old->options : NULL, &device->options,
                        err) != STATUS_OK) {
            return error_prefix(err, "Invalid devices: device \"%s\"", device->name);
        }
    }
    return check_units(NULL, &stored->config, &next->config, err);
}

static int check_device_set(const struct check *check, struct error *err)
{
    const struct admission *admission = check->admission;
    const struct spec *next = &admission->next->expanded;
    if (admission->now != NULL && devices_same(&check->expanded->devices, &next->devices)) {
        return STATUS_OK;
    }
    if (device_set_check(&next->devices, true, err) != STATUS_OK) {
        return admission->now == NULL && err->cause == CAUSE_NO_ROOT_DISK ? instance_no_root(err) : (int)err->code;
    }
    if (admission->now != NULL && !admission->root_may_move && !str_eq(root_pool(check->expanded), root_pool(next))) {
        return error_invalid(err, "devices", "Cannot update root disk device pool name to \"%.128s\"",
                             root_pool(next) != NULL ? root_pool(next) : "");
    }
    return STATUS_OK;
}

/* The same name can mean another network in another project, so all NICs of an instance that changes project count. */
static int check_networks(struct sql *sql, const struct check *check, const struct device_set *changed,
                          struct error *err)
{
    const struct admission *admission = check->admission;
    const struct instance *next = admission->next;
    const struct device_set *all = &next->expanded.devices;
    const struct device_set own = devices_changed(check->enters_project ? &no_settings.devices : &check->own->devices,
                                                  &next->own.devices, check->arena);
    if (!(admission->admin && admission->from_backup) &&
        networks_check_foreign(sql, next->project_id, &own, err) != STATUS_OK) {
        return (int)err->code;
    }
    return networks_check_devices(sql, next->project_id, admission->is_copy ? all : &check->expanded->devices,
                                  check->enters_project ? all : changed, err);
}

static int check_ports_after_move(struct sql *sql, const struct check *check, struct error *err)
{
    const struct instance *now = check->admission->now, *next = check->admission->next;
    struct error conflict = ERROR_INIT;
    if (now != NULL && now->member != next->member &&
        proxy_ports_find_on_member(sql, next->member, &next->expanded.devices, &conflict, check->arena, err) !=
            STATUS_OK) {
        return (int)err->code;
    }
    return conflict.code == STATUS_OK ? STATUS_OK
                                      : error_set(err, conflict.code, "%s of the target member", conflict.text);
}

static int check_ports_of_projects(struct sql *sql, const struct check *check, struct error *err)
{
    const struct admission *admission = check->admission;
    const struct instance *now = admission->now, *next = admission->next;
    const struct proxy_owner owner = {next->project_id, now != NULL ? now->id : 0, next->member};
    struct error conflict = ERROR_INIT;
    if (proxy_tenants_check_devices(sql, owner, now != NULL && check->enters_project ? NULL : &check->accepted->devices,
                                    &next->expanded.devices, err) != STATUS_OK ||
        (now != NULL && now->member != next->member && !admission->keeps_ports &&
         proxy_tenants_find_neighbor(sql, owner, &next->expanded.devices, &conflict, err) != STATUS_OK)) {
        return (int)err->code;
    }
    return conflict.code == STATUS_OK ? STATUS_OK
                                      : error_set(err, conflict.code, "%s on the target member", conflict.text);
}

/* A restore can change a disk's volume without changing its options. */
static struct device_set disks_changed(const struct device_set *before, const struct device_set *after,
                                       struct arena *arena)
{
    struct device_set changed = devices_changed(before, after, arena);
    for (size_t i = 0; i < after->count; i++) {
        const struct device_settings *device = &after->items[i];
        if (disk_volume(device) != disk_volume(devices_find(before, device->name))) {
            *devices_add(&changed, device->name, arena) = *device;
        }
    }
    return changed;
}

static struct disk_user user_of_disks(const struct check *check)
{
    const struct instance *now = check->admission->now, *next = check->admission->next;
    return (struct disk_user){now != NULL ? now->id : 0, next->project_id, next->member, next->profile_ids,
                              next->profile_count};
}

/* Checks those of the disks that the instance gets from its profiles with this change. A new instance has no member
 * yet, so its creation does that. */
static int check_profile_disks(struct sql *sql, const struct check *check, const struct device_set *disks,
                               struct error *err)
{
    const struct disk_user user = user_of_disks(check);
    const struct device_set added = devices_changed(&check->expanded->devices, disks, check->arena);
    for (size_t i = 0; i < disks->count && check->admission->now != NULL; i++) {
        const struct device_settings *disk = &disks->items[i];
        const bool is_uncovered = devices_find(&check->own->devices, disk->name) != NULL;
        if (devices_find(&check->admission->next->own.devices, disk->name) == NULL &&
            (is_uncovered || devices_find(&added, disk->name) != NULL) &&
            namesake_check(sql, &user, disk, is_uncovered ? DISK_UNCOVERED : DISK_FROM_PROFILE, check->arena, err) !=
                STATUS_OK) {
            return (int)err->code;
        }
    }
    return STATUS_OK;
}

/* Checks the networks and volumes that devices name. A volume belongs to a project and is stored on a member. */
static int check_references(struct sql *sql, const struct check *check, struct error *err)
{
    const struct admission *admission = check->admission;
    const struct instance *next = admission->next;
    const struct device_set *all = &next->expanded.devices;
    const struct device_set changed = devices_changed(&check->expanded->devices, all, check->arena);
    const bool arrives = admission->now == NULL || check->enters_project || next->member != admission->now->member;
    if (device_set_implemented(&changed, err) != STATUS_OK || check_networks(sql, check, &changed, err) != STATUS_OK ||
        check_ports_after_move(sql, check, err) != STATUS_OK || check_ports_of_projects(sql, check, err) != STATUS_OK ||
        proxy_ports_check_devices(sql, next->member, &check->accepted->devices, all, check->arena, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (admission->tenant &&
        shared_disks_check(sql, next->project, check->enters_project ? &no_settings.devices : &check->own->devices,
                           &next->own.devices, check->arena, err) != STATUS_OK) {
        return (int)err->code;
    }
    const struct device_set disks = arrives ? *all : disks_changed(&check->expanded->devices, all, check->arena);
    const struct device_set attached =
        volumes_other_devices(&disks, admission->followers, admission->follower_count, check->arena);
    if (volumes_check_devices(sql, next->project_id, next->member, &attached, err) != STATUS_OK) {
        return admission->now != NULL && check->enters_project && err->cause == CAUSE_NO_VOLUME
                   ? error_hint_shell(err, "only an instance's own volumes follow it to another project, so first copy "
                                           "it[ with \"covey storage volume copy --target-project\"], or detach it")
                   : (int)err->code;
    }
    if (check_profile_disks(sql, check, &attached, err) != STATUS_OK) {
        return (int)err->code;
    }
    return volumes_check_twins(sql, next->project_id, next->member, &changed, all, check->arena, err);
}

static int check_type(const struct check *check, struct error *err)
{
    const struct admission *admission = check->admission;
    const struct spec accepted = {.config = check->accepted->config, .devices = check->expanded->devices};
    return admission_check_type(admission->next, &accepted, admission->inherited, check->arena, err);
}

static int check_validity(struct sql *sql, const struct check *check, struct error *err)
{
    const struct admission *admission = check->admission;
    const struct instance *next = admission->next;
    if (check_own_values(check->own, &next->own, false, check->arena, err) != STATUS_OK ||
        check_usable_sizes(admission->inherited != NULL ? admission->inherited : check->expanded, &next->own, err) !=
            STATUS_OK ||
        check_device_set(check, err) != STATUS_OK || check_type(check, err) != STATUS_OK ||
        config_check_new(&check->accepted->config, &next->expanded.config, err) != STATUS_OK ||
        device_set_supported(&check->accepted->devices, &next->expanded.devices, err) != STATUS_OK ||
        without_quorum_admit(sql, admission, check->arena, err) != STATUS_OK ||
        check_references(sql, check, err) != STATUS_OK ||
        effects_check(sql, admission, check->accepted, check->arena, err) != STATUS_OK) {
        return (int)err->code;
    }
    const bool has_name = admission->now != NULL && str_eq(admission->now->name, next->name);
    if (admission->tenant &&
        former_names_check(sql, next->project_id, next->name, has_name ? &check->expanded->devices : NULL,
                           &next->expanded.devices, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (admission->is_copy || (admission->now != NULL && spec_same(check->expanded, &next->expanded))) {
        return STATUS_OK;
    }
    return instance_check_nics(sql, next, &check->expanded->devices, &next->expanded.devices, check->arena, err);
}

/* ---- restrictions ---- */

static int check_snapshots(const struct check *check, struct error *err)
{
    const struct admission *admission = check->admission;
    if (admission->snapshots == 0 || (admission->from_backup && admission->admin) ||
        !restriction_blocks(&check->rules, "restricted.snapshots")) {
        return STATUS_OK;
    }
    error_because(err, CAUSE_RESTRICTED, STATUS_PERMISSION_DENIED, "Project \"%s\" doesn't allow for snapshot creation",
                  admission->next->project);
    return error_offer(err, OPTION_WITHOUT_SNAPSHOTS, ": copy or export it with {}");
}

static bool assigns_addresses(const struct check *check)
{
    return check->admission->tenant && restriction_isolates(&check->rules);
}

/* A tenant may repeat the addresses that an administrator has given to the instance or to one of its profiles. */
static int check_own_addresses(struct sql *sql, const struct check *check, struct error *err)
{
    const struct instance *next = check->admission->next;
    struct spec profiles = {0};
    if (!assigns_addresses(check)) {
        return STATUS_OK;
    }
    if (instance_expand(sql, next->profile_ids, next->profile_count, &no_settings, &profiles, check->arena, err) !=
        STATUS_OK) {
        return (int)err->code;
    }
    return isolated_nics_check(sql, next->project_id,
                               check->enters_project ? &no_settings.devices : &check->own->devices, &profiles.devices,
                               &next->own.devices, check->arena, err);
}

/* The creation of an instance does the same, after its source has added the MAC addresses that it knows. */
static int keep_macs(const struct check *check, struct settings *config, struct error *err)
{
    for (size_t i = config->count; i > 0 && check->admission->now != NULL && assigns_addresses(check); i--) {
        const struct setting one = config->items[i - 1];
        const char *stored = settings_get(&check->own->config, one.key);
        if (!config_is_mac_key(one.key) || (str_eq(stored, one.value) && !check->enters_project)) {
            continue;
        }
        if (!check->admission->drops_volatile && !check->enters_project) {
            return isolated_nics_refuse_mac(one.key, err);
        }
        settings_set(config, one.key, check->enters_project ? NULL : stored, check->arena);
    }
    return STATUS_OK;
}

static int check_restrictions(const struct check *check, struct error *err)
{
    const struct admission *admission = check->admission;
    const struct spec *next = &admission->next->expanded;
    /* Values that one project has tolerated are not accepted in another. */
    const struct spec *accepted = admission->now != NULL && check->enters_project ? &no_settings : check->accepted;
    if (restricted_check(&check->subject, check->enters_project ? NULL : check->expanded, next, err) != STATUS_OK ||
        restricted_check_new(&check->subject, &check->rules, accepted, next, err) != STATUS_OK) {
        return restrictions_hint(&check->rules, check->subject.project, err);
    }
    if (admission->now != NULL && check->enters_project &&
        entering_check_schedules(&check->rules, admission->next->project, &admission->next->own.config, err) !=
            STATUS_OK) {
        return (int)err->code;
    }
    return check_snapshots(check, err);
}

/* ---- instances ---- */

static int check_begin(struct sql *sql, const struct admission *admission, struct arena *arena, struct check *check,
                       struct error *err)
{
    const struct instance *now = admission->now, *next = admission->next;
    *check = (struct check){
        .admission = admission,
        .arena = arena,
        .own = now != NULL ? &now->own : &no_settings,
        .expanded = now != NULL ? &now->expanded : &no_settings,
        .enters_project = now == NULL || now->project_id != next->project_id,
        .subject = {.name = next->name, .project = next->project, .type = next->type, .rules = &check->rules}};
    check->accepted = check->expanded;
    return restrictions_load_for(sql, next->project_id, admission->tenant, &check->rules, arena, err);
}

/* A disk that still names the same volume keeps its binding, unless the request gives the instance a disk of its own
 * in place of a profile's. */
static int keep_bindings(struct sql *sql, const struct check *check, struct error *err)
{
    const struct instance *now = check->admission->now;
    struct instance *next = check->admission->next;
    struct device_set *devices = &next->expanded.devices;
    if (now == NULL) {
        return STATUS_OK;
    }
    for (size_t i = 0; i < devices->count; i++) {
        const char *name = devices->items[i].name;
        const bool is_own = devices_find(&next->own.devices, name) != NULL;
        disks_keep(&(struct device_set){&devices->items[i], 1}, is_own ? &now->own.devices : &now->expanded.devices);
    }
    if (next->member == now->member && !check->enters_project) {
        return STATUS_OK;
    }
    const struct disk_user there = user_of_disks(check);
    return disks_for_move(sql, &there, &now->expanded, devices, check->arena, devices, err);
}

/* Gives `next` settings of its own with the volatile keys that it must have, and expands them. */
static int compose_settings(struct sql *sql, const struct check *check, struct error *err)
{
    const struct admission *admission = check->admission;
    struct instance *next = admission->next;
    struct spec own = {0};
    spec_overlay(&own, &next->own, check->arena);
    if (admission->drops_volatile || !admission->admin) {
        restricted_keep_volatile(&check->subject, &check->own->config, &own.config, check->arena);
    }
    instance_keep_volatile(&check->own->config, &own.config, check->arena);
    if (keep_macs(check, &own.config, err) != STATUS_OK || check_growth(check->own, &own, err) != STATUS_OK ||
        volumes_resolve_sources(sql, next->project_id, &check->own->devices, &own.devices, check->arena, err) !=
            STATUS_OK) {
        return (int)err->code;
    }
    next->own = own;
    next->expanded = (struct spec){0};
    if (instance_expand(sql, next->profile_ids, next->profile_count, &own, &next->expanded, check->arena, err) !=
        STATUS_OK) {
        return (int)err->code;
    }
    return keep_bindings(sql, check, err);
}

int admission_check(struct sql *sql, const struct admission *admission, struct arena *arena, struct error *err)
{
    struct instance *next = admission->next;
    const struct settings requested = next->own.config;
    struct check check;
    if (admission->snapshots > SNAPSHOTS_MAX) {
        return error_set(err, STATUS_RESOURCE_EXHAUSTED, "An instance can have at most %d snapshots", SNAPSHOTS_MAX);
    }
    if (check_begin(sql, admission, arena, &check, err) != STATUS_OK ||
        compose_settings(sql, &check, err) != STATUS_OK) {
        return (int)err->code;
    }
    const struct spec *inherited = admission->admin ? admission->inherited : NULL;
    if (inherited != NULL) {
        check.accepted = inherited;
    }
    if (check_own_addresses(sql, &check, err) != STATUS_OK || check_validity(sql, &check, err) != STATUS_OK ||
        check_restrictions(&check, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (!admission->drops_volatile &&
        restricted_check_volatile(&check.subject, &check.own->config, &requested, err) != STATUS_OK) {
        return restrictions_hint(&check.rules, next->project, err);
    }
    const struct quota_claim claim = {.id = admission->now != NULL ? admission->now->id : 0,
                                      .name = next->name,
                                      .type = next->type,
                                      .before = check.enters_project ? NULL : check.expanded,
                                      .after = &next->expanded,
                                      .accepted = inherited};
    if (quota_admit(sql, next->project_id, &claim, 1, admission->change, err) != STATUS_OK) {
        return (int)err->code;
    }
    admission_audit_note(sql, inherited != NULL ? next : NULL, arena);
    return STATUS_OK;
}

int admission_check_snapshots(struct sql *sql, const struct instance *instance, size_t count, struct arena *arena,
                              struct error *err)
{
    struct instance next = *instance;
    const struct admission admission = {.now = instance, .next = &next, .snapshots = count};
    return admission_check(sql, &admission, arena, err);
}

/* ---- profiles ---- */

/* Free text, which no rule about instances reads. */
static bool is_free_text(const char *key)
{
    return str_prefix(key, "user.") || str_prefix(key, "environment.") || str_prefix(key, "cloud-init.");
}

static bool sets_other_rule_keys(const struct settings *before, const struct settings *after)
{
    for (size_t i = 0; i < after->count; i++) {
        const struct setting *setting = &after->items[i];
        if (!is_free_text(setting->key) && !str_eq(settings_get(before, setting->key), setting->value)) {
            return true;
        }
    }
    return false;
}

bool admission_reads_users(const struct spec *now, const struct spec *next)
{
    return !devices_same(&now->devices, &next->devices) || sets_other_rule_keys(&now->config, &next->config) ||
           sets_other_rule_keys(&next->config, &now->config);
}

static int check_profile_user(struct sql *sql, const struct profile_admission *profile, const struct instance *now,
                              struct instance *next, struct arena *arena, struct error *err)
{
    const struct admission admission = {
        .now = now, .next = next, .tenant = profile->caller->restricted, .strict = profile->strict};
    struct check check;
    if (!str_eq(root_pool(&now->expanded), root_pool(&next->expanded))) {
        return error_set(err, STATUS_FAILED_PRECONDITION,
                         "At least one instance relies on this profile's root disk device");
    }
    if (check_begin(sql, &admission, arena, &check, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (check_validity(sql, &check, err) != STATUS_OK) {
        return error_prefix(err, "Instance \"%s\" uses this profile", now->name);
    }
    return check_restrictions(&check, err);
}

static int refuse_for_user(const struct caller *caller, const struct instance *user, struct error *err)
{
    return rpc_sees(caller, user->project) ? (int)err->code : change_plan_hide_refusal(err);
}

/* The copy that a lost member held of an instance counts only once it has been started. */
static bool counts_for_quota(const struct instance *instance)
{
    return instance->phase != PHASE_DELETING && settings_get(&instance->own.config, QUOTA_LEFT) == NULL;
}

/* The instances of a project are checked together. An uncounted instance is checked alone, because it releases nothing.
 */
static int check_user_quotas(struct sql *sql, const struct profile_admission *profile, struct arena *arena,
                             struct error *err)
{
    const struct instance *before = profile->users->before, *after = profile->users->after;
    const size_t count = profile->users->count;
    struct quota_claim *claims = arena_alloc(arena, (count + 1) * sizeof *claims);
    bool *done = arena_alloc(arena, (count + 1) * sizeof *done);
    for (size_t first = 0; first < count; first++) {
        if (done[first]) {
            continue;
        }
        size_t claim_count = 0;
        for (size_t i = first; i < count; i++) {
            const int64_t project = before[i].project_id;
            const struct quota_claim claim = {.id = before[i].id,
                                              .name = before[i].name,
                                              .type = before[i].type,
                                              .before = &before[i].expanded,
                                              .after = &after[i].expanded};
            if (project != before[first].project_id) {
                continue;
            }
            done[i] = true;
            if (counts_for_quota(&before[i])) {
                claims[claim_count++] = claim;
            } else if (quota_admit(sql, project, &claim, 1, NULL, err) != STATUS_OK) {
                return refuse_for_user(profile->caller, &before[i], err);
            }
        }
        if (quota_admit(sql, before[first].project_id, claims, claim_count, NULL, err) != STATUS_OK) {
            return refuse_for_user(profile->caller, &before[first], err);
        }
    }
    return STATUS_OK;
}

static int check_profile_users(struct sql *sql, const struct profile_admission *profile, struct arena *arena,
                               struct error *err)
{
    const struct change_plan *users = profile->users;
    if (users == NULL || users->count == 0 || !admission_reads_users(profile->now, profile->next)) {
        return STATUS_OK;
    }
    if (instances_check_shared_addresses(users->before, users->after, users->count, arena, err) != STATUS_OK) {
        return (int)err->code;
    }
    for (size_t i = 0; i < users->count; i++) {
        if (check_profile_user(sql, profile, &users->before[i], &users->after[i], arena, err) != STATUS_OK) {
            return refuse_for_user(profile->caller, &users->before[i], err);
        }
    }
    return check_user_quotas(sql, profile, arena, err);
}

static int check_profile_networks(struct sql *sql, int64_t project, const struct device_set *before,
                                  const struct device_set *changed, struct error *err)
{
    if (changed->count == 0) {
        return STATUS_OK;
    }
    /* A project without its own profiles changes those of the default project. */
    const int64_t owner = project_of_feature(sql, project, "features.profiles");
    if (networks_check_foreign(sql, owner, changed, err) != STATUS_OK) {
        return (int)err->code;
    }
    return networks_check_devices(sql, owner, before, changed, err);
}

int admission_check_profile(struct sql *sql, const struct profile_admission *profile, struct arena *arena,
                            struct error *err)
{
    const struct spec *now = profile->now, *next = profile->next;
    struct restrictions rules;
    const struct restricted_subject subject = {
        .name = profile->name, .project = profile->project, .profile = true, .rules = &rules};
    int64_t project = 0;
    if (check_growth(now, next, err) != STATUS_OK) {
        return (int)err->code;
    }
    const struct device_set changed = devices_changed(&now->devices, &next->devices, arena);
    if (check_own_values(now, next, true, arena, err) != STATUS_OK ||
        (!config_restore_unconfirmed() && check_usable_sizes(now, next, err) != STATUS_OK) ||
        config_check_new(&now->config, &next->config, err) != STATUS_OK ||
        device_set_supported(&now->devices, &next->devices, err) != STATUS_OK ||
        project_id(sql, profile->project, &project, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (check_profile_networks(sql, project, &now->devices, &changed, err) != STATUS_OK ||
        restrictions_load_for(sql, project, profile->caller->restricted, &rules, arena, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (restricted_check(&subject, now, next, err) != STATUS_OK ||
        restricted_check_new(&subject, &rules, now, next, err) != STATUS_OK) {
        return restrictions_hint(&rules, profile->project, err);
    }
    if (profile->caller->restricted && restriction_isolates(&rules) &&
        isolated_nics_check(sql, project, &now->devices, &no_settings.devices, &next->devices, arena, err) !=
            STATUS_OK) {
        return (int)err->code;
    }
    if ((profile->caller->restricted &&
         shared_disks_check(sql, profile->project, &now->devices, &next->devices, arena, err) != STATUS_OK) ||
        check_profile_users(sql, profile, arena, err) != STATUS_OK) {
        return (int)err->code;
    }
    admission_audit_note(sql, NULL, arena);
    return STATUS_OK;
}

/* ---- projects ---- */

static int check_new_rules(const struct restricted_subject *subject, const struct restrictions *former,
                           const struct spec *spec, struct error *err)
{
    if (restricted_check(subject, NULL, spec, err) != STATUS_OK) {
        return (int)err->code;
    }
    return restricted_check_new(subject, former, spec, spec, err);
}

static int check_project_profiles(struct sql *sql, const char *project, const struct restrictions *former,
                                  const struct restrictions *rules, struct arena *arena, struct error *err)
{
    struct sql_stmt *s = sql_query(sql,
                                   "SELECT profiles.id, profiles.name FROM profiles JOIN projects ON projects.id = "
                                   "project_id WHERE projects.name = ?1",
                                   "s", project);
    while (sql_next(s)) {
        const struct restricted_subject subject = {
            .name = sql_text(s, 1), .project = project, .profile = true, .rules = rules};
        struct spec spec = {0};
        if (spec_load(sql, "profile", sql_int(s, 0), &spec, arena, err) != STATUS_OK ||
            check_new_rules(&subject, former, &spec, err) != STATUS_OK) {
            sql_done(s, ERROR_IGNORED);
            return (int)err->code;
        }
    }
    return sql_done(s, err);
}

int admission_check_disk_limits(struct sql *sql, const char *project, const struct settings *before,
                                const struct settings *after, struct arena *arena, struct error *err)
{
    for (size_t i = 0; i < after->count; i++) {
        const char *key = after->items[i].key, *pool = quota_pool_of(key);
        struct ineffective_size *list = NULL;
        size_t count = 0;
        if ((pool != NULL || quota_of(key) == QUOTA_DISK) && settings_get(before, key) == NULL &&
            ineffective_sizes_find(sql, project, arena, &list, &count, err) != STATUS_OK) {
            return (int)err->code;
        }
        for (size_t k = 0; k < count; k++) {
            if (pool == NULL || str_eq(pool, list[k].pool)) {
                error_set(
                    err, STATUS_FAILED_PRECONDITION,
                    "%.128s would have no effect, because storage pool \"%s\" cannot enforce the size of %s \"%s\"",
                    key, list[k].pool, list[k].is_volume ? "volume" : "instance", list[k].name);
                return error_hint(err, "first move that to a pool with the driver btrfs, lvm or zfs");
            }
        }
    }
    return STATUS_OK;
}

int admission_check_project(struct sql *sql, const char *project, const struct settings *before,
                            const struct settings *after, struct arena *arena, struct error *err)
{
    struct restrictions former, rules;
    struct instance *instances = NULL;
    size_t count = 0;
    int64_t id = 0;
    admission_audit_note(sql, NULL, arena);
    restrictions_from(&former, before, arena);
    restrictions_from(&rules, after, arena);
    if (!rules.on || (former.on && settings_same(&former.keys, &rules.keys))) {
        return STATUS_OK;
    }
    if (project_id(sql, project, &id, err) != STATUS_OK ||
        restrictions_load(sql, id, &rules, arena, err) != STATUS_OK ||
        instances_load(sql, &(struct instance_filter){.project = project}, true, arena, &instances, &count, err) !=
            STATUS_OK) {
        return (int)err->code;
    }
    for (size_t i = 0; i < count; i++) {
        const struct restricted_subject subject = {
            .name = instances[i].name, .project = project, .type = instances[i].type, .rules = &rules};
        if (check_new_rules(&subject, &former, &instances[i].expanded, err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    return check_project_profiles(sql, project, &former, &rules, arena, err);
}
