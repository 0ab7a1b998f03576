/* Changing and renaming networks. The members are brought to the new configuration first, then it is stored; when one of them fails the others are brought
 * back. Repeating is harmless: members take the same configuration twice. On the leader, one thread per network name. */
#include "networks.h"
#include "proto/rpc/refusal.h"
#include "server/core/base/stored_names.h"
#include "server/services/networks/delivery/catch_up.h"
#include "server/services/networks/manage/names.h"
#include "server/services/networks/delivery/overlay.h"
#include "server/services/networks/read/nic_networks.h"
#include "server/services/networks/read/ovn_networks.h"
#include "server/services/networks/read/ovn_wait.h"
#include "server/services/networks/delivery/rules.h"

#include "server/core/base/change.h"
#include "server/core/base/conceal.h"
#include "server/core/base/etag.h"
#include "server/core/base/mask.h"
#include "server/core/base/rehearsal.h"
#include "server/cluster/members.h"
#include "server/model/networks/member_keys.h"
#include "server/services/networks/addresses/overlaps.h"
#include "server/services/networks/addresses/subnet_change.h"
#include "server/services/ovn/ovn.h"
#include "server/services/snapshots/references.h"
#include <string.h>

struct update {
    const Covey__V1__UpdateNetworkRequest *request;
    struct arena *arena;
    const struct caller *caller;
    uint64_t target, member; /* member: whose own keys are changed, 0 = nobody's */
    bool patch, has_config, has_description;
    struct phased_row row;
    int64_t project_id; /* of its owner */
    const char *project;
    int64_t local_state;
    struct settings shared, local;           /* as they are */
    struct settings next_shared, next_local; /* as they will be */
    struct phased_task *tasks;
    size_t count;
};

static void copy(struct settings *to, const struct settings *from, struct arena *arena)
{
    for (size_t i = 0; i < from->count; i++) {
        settings_set(to, from->items[i].key, from->items[i].value, arena);
    }
}

static bool same(const struct settings *a, const struct settings *b)
{
    bool equal = a->count == b->count;
    for (size_t i = 0; i < a->count && equal; i++) {
        equal = strcmp(a->items[i].key, b->items[i].key) == 0 && strcmp(a->items[i].value, b->items[i].value) == 0;
    }
    return equal;
}

/* Whether the value is for one member, although the cluster can have one too. A PUT repeats what the member inherits. */
static bool overrides(const struct update *in, const char *key, const char *value)
{
    if (in->member == 0 || !network_key_overridable(key)) {
        return false;
    }
    return settings_get(&in->local, key) != NULL || (in->target != 0 && (in->patch || !str_eq(settings_get(&in->shared, key), value)));
}

/* A file that says "auto" again must not replace the subnet that the server has chosen. A client that sets the key has an ETag. */
static void keep_chosen_subnet(struct update *in, const char *address, const char *nat)
{
    const char *stored = settings_get(&in->shared, address);
    if (in->patch || !str_empty(in->request->if_match) || !str_eq(settings_get(&in->next_shared, address), "auto") || stored == NULL || str_eq(stored, "none")) {
        return;
    }
    settings_set(&in->next_shared, address, stored, in->arena);
    if (settings_get(&in->next_shared, nat) == NULL) {
        settings_set(&in->next_shared, nat, "true", in->arena); /* as "auto" implies */
    }
}

/* What may be changed here, key by key (spec/api.md 9.3, last paragraph), and what comes out. */
static int compose(struct update *in, struct error *err)
{
    bool standalone = !daemon_clustered(the_daemon);
    bool shared_too = in->target == 0, local_too = in->member != 0;
    if (in->patch || !shared_too) {
        copy(&in->next_shared, &in->shared, in->arena);
    }
    if (in->patch || !local_too) {
        copy(&in->next_local, &in->local, in->arena);
    }
    for (size_t i = 0; i < in->request->n_config; i++) {
        const char *key = in->request->config[i]->key, *value = conceal_resolve(&network_keys, &in->shared, key, in->request->config[i]->value);
        bool local = network_key_member(key) || overrides(in, key, value);
        const bool unchanged = str_eq(settings_get(&in->shared, key), value);
        if ((unchanged ? network_stored_key_check : network_key_check)(in->row.type_id, in->row.name, key, value, err) != STATUS_OK) {
            return err->code;
        }
        if (local && !local_too) {
            error_invalid(err, "config", "Config key \"%s\" is cluster member specific", key);
            return error_hint_shell(err, "name the member[ with --target MEMBER]");
        }
        if (!local && !shared_too && !standalone && !str_eq(settings_get(&in->shared, key), value)) {
            return error_invalid(err, "config", "Config key \"%s\" may not be used as cluster member specific key", key);
        }
        settings_set(local ? &in->next_local : &in->next_shared, key, value, in->arena);
    }
    if (network_driver_for(in->row.type_id, &in->next_shared) != network_driver_for(in->row.type_id, &in->shared)) {
        return error_invalid(err, "config.bridge.mode", "bridge.mode cannot be changed after the network is created");
    }
    keep_chosen_subnet(in, "ipv4.address", "ipv4.nat");
    keep_chosen_subnet(in, "ipv6.address", "ipv6.nat");
    if (settings_get(&in->next_shared, "overlay.id") == NULL) { /* the server chose it, so clients need not repeat it */
        settings_set(&in->next_shared, "overlay.id", settings_get(&in->shared, "overlay.id"), in->arena);
    }
    return STATUS_OK;
}

static char *etag_now(const struct update *in)
{
    Covey__V1__Network network = COVEY__V1__NETWORK__INIT;
    struct settings shown = {0};
    copy(&shown, &in->shared, in->arena);
    if (in->member != 0) {
        copy(&shown, &in->local, in->arena);
    }
    network.description = (char *)in->row.description;
    network.config = settings_to_map(&shown, &covey__v1__network__config_entry__descriptor, &network.n_config, in->arena);
    return etag_make(in->arena, &network.base, "config,description");
}

static int load(struct sql *sql, void *ud, struct error *err)
{
    struct update *in = ud;
    struct stored_network network;
    int status = network_load_for_write(sql, in->caller, in->request->project, in->request->name, &network, in->arena, err);
    if (status != STATUS_OK) {
        return status;
    }
    in->row = network.row;
    in->project_id = network.project_id;
    in->project = network.project;
    in->shared = network.config;
    if (in->target == 0 && in->row.state != PHASED_CREATED) {
        return error_set(err, STATUS_FAILED_PRECONDITION, "Cannot update network global config when not in created state");
    }
    if (network.driver->logical) {
        in->member = 0;
        return in->target != 0 ? network_refuse_target(err) : STATUS_OK;
    }
    if (in->member != 0) {
        status = sql_get_int(sql, &in->local_state, err, "SELECT state FROM networks_nodes WHERE network_id = ?1 AND node_id = ?2", "ii", in->row.id, (int64_t)in->member);
        if (status == STATUS_NOT_FOUND) {
            return error_set(err, STATUS_NOT_FOUND, "Network is not defined on this member");
        }
        status = status == STATUS_OK ? phased_load_config(sql, &network_kind, in->row.id, (int64_t)in->member, &in->local, in->arena, err) : status;
    }
    return status == STATUS_OK ? phased_tasks_load(sql, &network_kind, &in->row, PHASED_CREATED, &in->tasks, &in->count, in->arena, err) : status;
}

/* A step of its own, so that a repeated call whose first try came through is not measured by what that one changed. */
static int match_write(struct sql *sql, void *ud, struct buf *result, struct error *err)
{
    struct update seen = *(struct update *)ud;
    int status = load(sql, &seen, err);
    return status == STATUS_OK ? etag_check(seen.request->if_match, etag_now(&seen), err) : status;
}

/* Stores the differences of one level. */
static int store_level(struct sql *sql, const struct update *in, uint64_t member, struct error *err)
{
    const struct settings *now = member != 0 ? &in->local : &in->shared, *next = member != 0 ? &in->next_local : &in->next_shared;
    int status = STATUS_OK;
    for (size_t i = 0; i < now->count && status == STATUS_OK; i++) {
        if (settings_get(next, now->items[i].key) == NULL) {
            status = phased_store_key(sql, &network_kind, in->row.id, (int64_t)member, now->items[i].key, NULL, err);
        }
    }
    for (size_t i = 0; i < next->count && status == STATUS_OK; i++) {
        if (!str_eq(settings_get(now, next->items[i].key), next->items[i].value)) {
            status = phased_store_key(sql, &network_kind, in->row.id, (int64_t)member, next->items[i].key, next->items[i].value, err);
        }
    }
    return status;
}

static int store_description(struct sql *sql, const struct update *in, struct error *err)
{
    return in->has_description
               ? sql_exec(sql, err, "UPDATE networks SET description = ?2 WHERE id = ?1 AND description <> ?2", "is", in->row.id, in->request->description)
               : STATUS_OK;
}

static int update_write(struct sql *sql, void *ud, struct buf *result, struct error *err)
{
    struct update attempt = *(const struct update *)ud, *in = &attempt; /* a transaction may run twice */
    if (in->row.type_id == NETWORK_OVN) {
        in->next_shared = (struct settings){0};
        copy(&in->next_shared, &((const struct update *)ud)->next_shared, in->arena);
        if (ovn_complete_config(sql, in->caller, in->project_id, &in->shared, &in->next_shared, in->arena, err) != STATUS_OK) {
            return err->code;
        }
    }
    if ((in->target == 0 && store_level(sql, in, 0, err) != STATUS_OK) ||
        (in->member != 0 && store_level(sql, in, in->member, err) != STATUS_OK) ||
        network_settle(sql, in->row.id, &in->shared, in->arena, err) != STATUS_OK) {
        return err->code;
    }
    return in->target == 0 ? store_description(sql, in, err) : STATUS_OK;
}

/* Finds out whether the write would be refused, before any host is changed. It always rolls back. */
static int trial_write(struct sql *sql, void *ud, struct buf *result, struct error *err)
{
    return update_write(sql, ud, result, err) != STATUS_OK ? (int)err->code : error_set(err, STATUS_CANCELLED, "The trial succeeded");
}

static int try_update(struct update *in, struct error *err)
{
    struct error outcome = ERROR_INIT;
    if (daemon_write(the_daemon, NULL, trial_write, in, NULL, NULL, NULL, &outcome) == STATUS_CANCELLED) {
        return STATUS_OK;
    }
    *err = outcome;
    return err->code;
}

/* Each member's task with the new keys; the tasks with the old ones stay in `before`. Members that are not concerned are left out. */
static int plan(struct update *in, struct phased_task **before, struct error *err)
{
    struct phased_task *old = arena_alloc(in->arena, (in->count + 1) * sizeof *old);
    size_t kept = 0;
    for (size_t i = 0; i < in->count; i++) {
        struct phased_task task = in->tasks[i];
        struct settings next = {0};
        if (in->target != 0 && task.member != in->target) {
            continue;
        }
        copy(&next, &in->next_shared, in->arena);
        copy(&next, task.member == in->member ? &in->next_local : &task.local, in->arena);
        if (network_settings_check(in->row.type_id, &next, true, err) != STATUS_OK) {
            return err->code;
        }
        old[kept] = task;
        task.spec = &network_spec(&in->row, &next, in->arena)->base;
        in->tasks[kept++] = task;
    }
    in->count = kept;
    *before = old;
    return STATUS_OK;
}

static void take_back(const struct update *in, struct phased_task *before)
{
    struct error err = ERROR_INIT;
    size_t count = 0;
    for (size_t i = 0; i < in->count; i++) {
        if (in->tasks[i].status == STATUS_OK) {
            before[count++] = before[i];
        }
    }
    if (phased_tasks_run(before, count, network_apply_or_defer, &err) != STATUS_OK) {
        log_warn("network.take_back", "network=%s error=\"%s\"", in->row.name, err.text);
    }
}

static void updated(struct rpc_call *call, const void *work, const struct buf *result)
{
    const struct update *in = work;
    subnet_change_note();
    network_lifecycle(call, "network-updated", in->project, in->request->name, NULL);
}

/* Finds the keys that the network will have. */
static int prepare(struct rpc_call *call, struct update *in, struct error *err)
{
    struct network_auto pick;
    if ((!str_empty(in->request->if_match) && daemon_write_call(call, "match", match_write, in, NULL, NULL, err) != STATUS_OK) ||
        daemon_read(the_daemon, DB_LINEARIZABLE, load, in, NULL, err) != STATUS_OK || (in->has_config && compose(in, err) != STATUS_OK)) {
        return err->code;
    }
    if (!in->has_config) {
        copy(&in->next_shared, &in->shared, in->arena);
        copy(&in->next_local, &in->local, in->arena);
    }
    const struct network_driver *driver = network_driver_for(in->row.type_id, &in->shared);
    if (network_auto_needed(&in->next_shared, false)) {
        if (network_auto_pick(driver, in->project, &pick, in->arena, err) != STATUS_OK) {
            return err->code;
        }
        network_auto_fill(&pick, driver, false, &in->next_shared, in->arena);
    }
    return driver->logical ? ovn_complete_mtu(&in->next_shared, in->arena, err) : STATUS_OK;
}

static int update_locked(struct rpc_call *call, struct update *in, struct error *err)
{
    static const struct change_kind change = {.step = "update", .write = update_write, .tell = updated};
    struct phased_task *before = NULL;
    if (prepare(call, in, err) != STATUS_OK) {
        return err->code;
    }
    const struct network_driver *driver = network_driver_for(in->row.type_id, &in->shared);
    if (driver->logical) {
        return change_write(call, &change, in, NULL, NULL, err);
    }
    const struct settings new_values = settings_changed(&in->shared, &in->next_shared, in->arena);
    if (network_verify(&new_values, err) != STATUS_OK || overlaps_check_hosts(in->row.name, &in->shared, &in->next_shared, in->arena, err) != STATUS_OK) {
        return err->code;
    }
    int status = plan(in, &before, err);
    status = status == STATUS_OK ? try_update(in, err) : status;
    bool changed = !rehearsal_active() && (!same(&in->shared, &in->next_shared) || !same(&in->local, &in->next_local));
    if (status != STATUS_OK) {
        return status;
    }
    status = changed ? phased_tasks_run(in->tasks, in->count, network_apply_or_defer, err) : STATUS_OK;
    const bool applied = status == STATUS_OK;
    if (applied) {
        crash_point("network:changed");
        status = change_write(call, &change, in, NULL, NULL, err);
    }
    if (status == STATUS_OK && changed && driver->spans_cluster) {
        overlay_deliver_to_all(in->row.name);
    }
    if (status == STATUS_OK && changed) {
        subnet_change_warn(call, in->row.name, &in->shared, &in->next_shared);
    }
    if (status == STATUS_OK || !changed) {
        return status;
    }
    if (!applied || status != STATUS_UNKNOWN) { /* UNKNOWN: it may be stored after all */
        take_back(in, before);
    }
    /* Taking back can fail as well, and a member that did not answer may have made the change. */
    for (size_t i = 0; i < in->count; i++) {
        networks_member_missed(in->tasks[i].member);
    }
    return status;
}

static int apply_to_ovn(const struct update *in, struct error *err)
{
    const char *uplink = settings_get(&in->next_shared, "network");
    if (uplink != NULL && !str_eq(uplink, settings_get(&in->shared, "network")) && ovn_connect_uplinks(in->row.id, err) != STATUS_OK) {
        return error_prefix(err, "The change was stored, but the uplink is not connected yet");
    }
    return network_wait_for_ovn(in->row.id, err);
}

/* Hosts or OVN have a part in it. */
static int update_with_hosts(struct rpc_call *call, void *ud, ProtobufCMessage **response, struct error *err)
{
    struct update *in = ud;
    if (phased_lock(&network_kind, in->request->name, err) != STATUS_OK) {
        return err->code;
    }
    int status = update_locked(call, in, err);
    phased_unlock(&network_kind, in->request->name);
    if (status == STATUS_OK && in->row.type_id == NETWORK_OVN) {
        return apply_to_ovn(in, err);
    }
    if (status != STATUS_OK) {
        return status;
    }
    view_propagate(the_daemon);
    return same(&in->shared, &in->next_shared) ? STATUS_OK : ovn_wait_for_uplink(in->row.id, err);
}

/* Changes the description if nothing else is asked for. */
static int describe_write(struct sql *sql, void *ud, struct buf *result, struct error *err)
{
    struct update in = *(const struct update *)ud; /* others read it anew */
    if (in.target != 0) {
        return CHANGE_BLOCKS;
    }
    if (load(sql, &in, err) != STATUS_OK ||
        (!str_empty(in.request->if_match) && etag_check(in.request->if_match, etag_now(&in), err) != STATUS_OK) ||
        (in.has_config && compose(&in, err) != STATUS_OK)) {
        return err->code;
    }
    if (in.has_config && (!same(&in.shared, &in.next_shared) || !same(&in.local, &in.next_local))) {
        return CHANGE_BLOCKS;
    }
    ((struct update *)ud)->project = in.project; /* for the event */
    return store_description(sql, &in, err);
}

/* A former leader may have stored the update, and died before OVN had it. */
static int finish_update(struct rpc_call *call, void *work, const struct db_written *written, ProtobufCMessage **response, struct error *err)
{
    struct update *in = work;
    if (written->replayed && daemon_read(the_daemon, DB_LOCAL, load, in, NULL, ERROR_IGNORED) == STATUS_OK &&
        (in->row.type_id == NETWORK_OVN ? network_wait_for_ovn(in->row.id, err) : ovn_wait_for_uplink(in->row.id, err)) != STATUS_OK) {
        return err->code;
    }
    return view_propagated(call, work, written, response, err);
}

int network_update(struct rpc_call *call, const Covey__V1__UpdateNetworkRequest *request,
        Covey__V1__Empty **response, struct error *err, void *ud)
{
    static const struct change_kind change = {.step = "update", .write = describe_write, .tell = updated, .then = finish_update, .then_blocks = true,
        .detour = update_with_hosts};
    struct update in = {.request = request, .arena = rpc_arena(call), .caller = rpc_caller(call), .patch = request->update_mask != NULL,
        .has_config = mask_has(request->update_mask, "config"), .has_description = mask_has(request->update_mask, "description")};
    if (target_resolve(the_daemon, request->target, &in.target, err) != STATUS_OK) {
        return err->code;
    }
    in.member = in.target != 0 ? in.target : daemon_clustered(the_daemon) ? 0 : daemon_id(the_daemon);
    return rehearsal_active() ? update_locked(call, &in, err) : change_start(call, &change, &in, sizeof in, err);
}

/* ---- rename ---- */

struct renaming {
    struct arena *arena;
    const Covey__V1__RenameNetworkRequest *request;
    const struct caller *caller;
    struct stored_network network;
    struct phased_task *tasks;
    size_t count;
};

static int rename_load(struct sql *sql, void *ud, struct error *err)
{
    struct renaming *in = ud;
    const char *name = in->request->name;
    const struct phased_row *row = &in->network.row;
    int64_t taken = 0;
    bool hidden = false;
    if (network_load_for_write(sql, in->caller, in->request->project, in->request->old_name, &in->network, in->arena, err) != STATUS_OK ||
        (in->network.driver->logical ? ovn_network_name_check(name, err) : network_name_check(name, err)) != STATUS_OK) {
        return err->code;
    }
    if (row->state != PHASED_CREATED) {
        return error_set(err, STATUS_FAILED_PRECONDITION, "Cannot rename network when not in created state");
    }
    if (network_unused_check(sql, &in->network, err) != STATUS_OK || network_hidden(sql, in->request->project, name, &hidden, err) != STATUS_OK ||
        sql_get_int(sql, &taken, err, "SELECT count(*) FROM networks WHERE project_id = ?1 AND name = ?2", "is", in->network.project_id, name) != STATUS_OK) {
        return err->code;
    }
    if (hidden && in->caller->restricted) {
        return error_set(err, STATUS_PERMISSION_DENIED, "Network not allowed in project");
    }
    if (taken > 0) {
        return error_set(err, STATUS_ALREADY_EXISTS, "Network \"%s\" already exists", name);
    }
    if (!in->network.driver->logical && network_check_host_name(sql, name, err) != STATUS_OK) {
        return (int)err->code;
    }
    return phased_tasks_load(sql, &network_kind, row, PHASED_CREATED, &in->tasks, &in->count, in->arena, err);
}

static int rename_write(struct sql *sql, void *ud, struct buf *result, struct error *err)
{
    const struct renaming *in = ud;
    const int64_t id = in->network.row.id;
    if (network_unused_check(sql, &in->network, err) != STATUS_OK || references_note_rename(sql, REFERENCE_NETWORK, id, err) != STATUS_OK ||
        stored_names_follow(sql, "networks", id, in->request->name, err) != STATUS_OK ||
        sql_exec(sql, err, "UPDATE networks SET name = ?2 WHERE id = ?1", "is", id, in->request->name) != STATUS_OK) {
        return err->code;
    }
    if (in->network.driver->logical) {
        ovn_network_changed(id);
    }
    return network_check_name_unused(sql, id, in->arena, err);
}

static void renamed_event(struct rpc_call *call, const void *work, const struct buf *result)
{
    const struct renaming *in = work;
    network_lifecycle(call, "network-renamed", in->network.project, in->request->name, in->request->old_name);
}

/* The host's network `from` becomes `to`. */
static int rename_on_members(const struct renaming *in, const char *from, const char *to, struct error *err)
{
    struct phased_task *renamed = arena_alloc(in->arena, (in->count + 1) * sizeof *renamed);
    for (size_t i = 0; i < in->count; i++) {
        renamed[i] = in->tasks[i];
        Covey__Internal__V1__NetworkSpec *spec = (Covey__Internal__V1__NetworkSpec *)codec_copy(renamed[i].spec, in->arena);
        spec->name = (char *)to;
        spec->former = (char *)from;
        renamed[i].spec = &spec->base;
    }
    return phased_tasks_run(renamed, in->count, network_apply_on_member, err);
}

/* A daemon that dies in between makes what the database says at its next start. */
static int rename_locked(struct rpc_call *call, struct renaming *in, struct error *err)
{
    if (daemon_read(the_daemon, DB_LINEARIZABLE, rename_load, in, NULL, err) != STATUS_OK) {
        return err->code;
    }
    const char *from = in->request->old_name, *to = in->request->name;
    static const struct change_kind change = {.step = "rename", .write = rename_write, .tell = renamed_event};
    int status = rename_on_members(in, from, to, err);
    status = status == STATUS_OK ? change_write(call, &change, in, NULL, NULL, err) : status;
    struct error back = ERROR_INIT;
    if (status != STATUS_OK && status != STATUS_UNKNOWN && rename_on_members(in, to, from, &back) != STATUS_OK) {
        log_warn("network.rename", "network=%s error=\"%s\"", from, back.text);
    }
    return status;
}

int network_rename(struct rpc_call *call, const Covey__V1__RenameNetworkRequest *request,
        Covey__V1__Empty **response, struct error *err, void *ud)
{
    struct renaming in = {.arena = rpc_arena(call), .request = request, .caller = rpc_caller(call)};
    if (daemon_clustered(the_daemon)) {
        return error_set(err, STATUS_INVALID_ARGUMENT, "Renaming clustered network not supported");
    }
    if (phased_lock(&network_kind, in.request->old_name, err) != STATUS_OK) {
        return err->code;
    }
    int status = rename_locked(call, &in, err);
    phased_unlock(&network_kind, in.request->old_name);
    overlay_deliver_to_all(status == STATUS_OK ? request->name : request->old_name);
    if (status != STATUS_OK) {
        return status;
    }
    view_propagate(the_daemon);
    /* The host knows forwards by the name of their network. */
    return rules_send_forwards(request->old_name, NULL, err) == STATUS_OK ? rules_send_forwards(request->name, NULL, err) : (int)err->code;
}
