/* Moves one group: instances and the custom volumes that they share.
 *
 *   1. Copy everything while the originals run.                                     COPY_STARTED
 *   2. Record each original's status, stop it, and disable its autostart.           COPY_STOPPING
 *   3. Copy the changes, compare the files, and store the final configuration.      COPY_COMPLETE
 *   4. Start the copies of the instances that were running, and verify them.        COPY_DONE
 *
 * A state is stored in the copy before the actions that depend on it, so a run can be killed anywhere. Instances become
 * complete before their volumes, and no copy starts until the whole group is complete. A copy has boot.autostart=false
 * until it is done. If a step fails before any copy has started, the originals are started again. */
#include "client/cli/admin/migrate/migrate.h"

#include <stdlib.h>
#include <string.h>

enum { LIVE_COPY_TRIES_MAX = 3 }; /* the source fails if files vanish or shrink while it reads them */

struct group {
    struct migration *run;
    struct item **instances, **volumes; /* unfinished; instances are in the order of their start */
    size_t instance_count, volume_count;
    bool changed; /* the originals may have changed since this run copied them */
    bool started; /* a copy may have run, so the originals must stay stopped */
};

static bool is_stopped(const json_t *instance)
{
    return str_eq(json_text(instance, "status"), "Stopped");
}

static const char *source_path(struct migration *run, const struct item *item, const char *suffix)
{
    return item_url(run, &run->source, item, suffix);
}

static const char *copy_path(struct migration *run, const struct item *item, const char *suffix)
{
    return item_url(run, &run->destination, item, suffix);
}

static int change_state(struct migration *run, struct server *server, const struct item *item, const char *action,
                        bool force, struct error *err)
{
    const json_int_t timeout = str_eq(action, "stop") ? run->stop_timeout_s : -1;
    return migrate_send(run, server, "PUT", item_path(run, server, item, "/state", NULL),
                        json_pack("{s:s, s:I, s:b}", "action", action, "timeout", timeout, "force", force), err);
}

/* Reads an original instance again. Sets group->changed unless it has been stopped all the time. */
static int reload_original(struct group *group, struct item *item, struct error *err)
{
    const char *last_used = json_text(item->record, "last_used_at");
    if (inventory_reload(group->run, item, err) != STATUS_OK) {
        return error_prefix(err, "%s", item->label);
    }
    group->changed |= !is_stopped(item->record) || !str_eq(json_text(item->record, "last_used_at"), last_used);
    return STATUS_OK;
}

/* ---- marks ---- */

/* The value to restore; "" removes the key. */
static const char *original_autostart(const struct item *item)
{
    return str_eq(item->autostart, "unset") ? "" : item->autostart;
}

static const char *final_autostart(struct migration *run, const struct item *item)
{
    return str_eq(item->autostart, "unset") ? settings_inherited(run, item, "boot.autostart") : item->autostart;
}

json_t *marks_make(struct migration *run, const struct item *item, enum copy_state state)
{
    json_t *marks = json_pack("{s:s, s:s}", MARK_SOURCE, run->source_id, MARK_STATE, copy_state_names[state]);
    const bool records = state == COPY_STOPPING || state == COPY_COMPLETE;
    if (item->kind == ITEM_INSTANCE) {
        json_object_update_new(marks, json_pack("{s:s, s:s, s:s, s:s}", MARK_STATUS, records ? item->status : "",
                                                MARK_AUTOSTART, records ? item->autostart : "", MARK_LAST_USED,
                                                records ? item->last_used : "", "boot.autostart",
                                                state == COPY_DONE ? final_autostart(run, item) : "false"));
        /* A protected copy could not be refreshed. */
        const char *protection = json_text(json_object_get(item->wanted, "config"), "security.protection.delete");
        json_object_set_new(marks, "security.protection.delete",
                            json_string(state == COPY_DONE ? protection : "false"));
    }
    if (state >= COPY_COMPLETE && json_array_size(item->differences) > 0) {
        struct buf quoted = {0}; /* the name of a file need not be UTF-8 */
        buf_json_string(&quoted, json_string_value(json_array_get(item->differences, 0)));
        json_object_set_new(marks, MARK_DIFFERENCE, json_loadb(quoted.data, quoted.len, JSON_DECODE_ANY, NULL));
        buf_free(&quoted);
    }
    return marks;
}

static int store_state(struct migration *run, struct item *item, enum copy_state state, struct error *err)
{
    json_t *body = json_pack("{s:o}", "config", marks_make(run, item, state));
    if (migrate_send(run, &run->destination, "PATCH", copy_path(run, item, ""), body, err) != STATUS_OK) {
        return error_prefix(err, "%s", item->label);
    }
    item->state = state;
    crash_point(arena_printf(&run->arena, "migrate-from:%s-%s", item->kind == ITEM_VOLUME ? "volume" : "instance",
                             copy_state_names[state]));
    return STATUS_OK;
}

/* ---- copying ---- */

static void remove_volatile_keys(json_t *config)
{
    const char *key = NULL;
    json_t *value = NULL;
    void *next = NULL;
    json_object_foreach_safe(config, next, key, value)
    {
        if (str_prefix(key, "volatile.")) {
            json_object_del(config, key);
        }
    }
}

/* Asks the scheduler where the first instance fits, because the volumes must be there before it. */
static int choose_member(struct group *group, struct error *err)
{
    struct migration *run = group->run;
    const struct item *first = group->instances[0];
    json_t *request = group_placement_request(run, first);
    const char *path = arena_printf(&run->arena, "%s&dry-run=1", item_path(run, &run->destination, first, NULL, NULL));
    const json_t *response = migrate_start(run, &run->destination, "POST", path, request, err);
    const char *member = json_text(json_object_get(response, "metadata"), "member");
    if (response != NULL && *member == '\0') {
        error_set(err, STATUS_FAILED_PRECONDITION, "No member of the destination can take it");
    }
    if (*member == '\0') {
        return error_prefix(err, "%s", first->label);
    }
    for (size_t i = 0; i < group->instance_count + group->volume_count; i++) {
        struct item *item = i < group->instance_count ? group->instances[i] : group->volumes[i - group->instance_count];
        item->member = item->kind == ITEM_INSTANCE || item->pinned ? member : NULL;
    }
    return STATUS_OK;
}

/* A failed transfer may make the destination refuse the next one, so the first error is kept: it has the cause. */
static int transfer_with_retries(struct migration *run, struct item *item, enum transfer_pass pass, struct error *err)
{
    struct error first = ERROR_INIT;
    for (int attempt = 1;; attempt++) {
        struct error failure = ERROR_INIT;
        const int status = transfer_item(run, item, pass, &failure);
        if (status == STATUS_OK) {
            return STATUS_OK;
        }
        if (attempt == 1 || status == STATUS_DATA_LOSS || status == STATUS_CANCELLED) { /* not caused by a failure */
            first = failure;
        }
        if (status != STATUS_ABORTED || pass != PASS_LIVE || attempt == LIVE_COPY_TRIES_MAX) {
            *err = first;
            return (int)err->code;
        }
    }
}

/* Step 1. If an earlier run has begun to stop the originals, only missing copies are created here. */
static int copy_while_running(struct group *group, struct error *err)
{
    struct migration *run = group->run;
    bool stopping = false;
    for (size_t i = 0; i < group->instance_count; i++) {
        stopping |= group->instances[i]->state >= COPY_STOPPING;
        if (reload_original(group, group->instances[i], err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    group->changed |= stopping;
    for (size_t i = 0; i < group->volume_count + group->instance_count; i++) {
        struct item *item = i < group->volume_count ? group->volumes[i] : group->instances[i - group->volume_count];
        if (item->state >= COPY_COMPLETE || (stopping && item->state != COPY_NONE)) {
            continue;
        }
        migrate_progress(run, item, item->state == COPY_NONE ? "copying" : "updating the copy");
        if (transfer_with_retries(run, item, group->changed ? PASS_LIVE : PASS_IDLE, err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    return STATUS_OK;
}

/* ---- stopping ---- */

/* Incus refuses every change while a shutdown is pending, so a value that is already right is not written. */
static int set_original_autostart(struct migration *run, const struct item *item, const char *value, struct error *err)
{
    const json_t *record = migrate_get(run, &run->source, source_path(run, item, ""), err);
    if (record == NULL) {
        return (int)err->code;
    }
    if (str_eq(json_text(json_object_get(record, "config"), "boot.autostart"), value)) {
        return STATUS_OK;
    }
    return migrate_send(run, &run->source, "PATCH", source_path(run, item, ""),
                        json_pack("{s:{s:s}}", "config", "boot.autostart", value), err);
}

static int record_original(struct group *group, struct item *item, struct error *err)
{
    struct migration *run = group->run;
    const json_t *names = migrate_own(run, json_pack("{s:b}", item->name, 1));
    const json_t *state = NULL;
    json_object_clear(run->source.leases);
    if (migrate_wait_for_tasks(run, &run->source, item->project, names, err) != STATUS_OK ||
        (state = migrate_get(run, &run->source, source_path(run, item, "/state"), err)) == NULL ||
        addresses_read(run, item, state, err) != STATUS_OK || reload_original(group, item, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (!is_stopped(item->record) && json_is_true(json_object_get(item->record, "ephemeral"))) {
        return error_set(err, STATUS_FAILED_PRECONDITION, "%s: Stopping an ephemeral instance would delete it",
                         item->label);
    }
    const char *autostart = item_setting(item, "boot.autostart");
    if (item->state < COPY_STOPPING || !str_eq(autostart, "false")) { /* otherwise an earlier run may have set it */
        item->autostart = *autostart != '\0' ? autostart : "unset";
    }
    if (item->state < COPY_STOPPING || (!is_stopped(item->record) && str_eq(item->status, "Stopped"))) {
        item->status = json_text(item->record, "status");
    }
    item->last_used = json_text(item->record, "last_used_at");
    return store_state(run, item, COPY_STOPPING, err);
}

static int shut_down(struct migration *run, struct item *item, struct error *err)
{
    if (is_stopped(item->record)) {
        return STATUS_OK;
    }
    migrate_progress(run, item, "stopping at the source");
    if (str_eq(json_text(item->record, "status"), "Frozen") &&
        change_state(run, &run->source, item, "unfreeze", false, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (change_state(run, &run->source, item, "stop", false, err) == STATUS_OK) {
        return STATUS_OK;
    }
    const json_t *record = migrate_get(run, &run->source, source_path(run, item, ""), ERROR_IGNORED);
    if (is_stopped(record)) { /* it stopped just after the time limit, or another client stopped it */
        return STATUS_OK;
    }
    if (!cli_switch(run->cli, "force")) {
        item->stop_pending = true;
        return error_prefix(err, "It did not shut down, but may still do so (see --timeout and --force)");
    }
    migrate_progress(run, item, "killing at the source");
    return change_state(run, &run->source, item, "stop", true, err);
}

/* The stop comes first, so that nothing has to be undone if it fails. */
static int stop_original(struct migration *run, struct item *item, struct error *err)
{
    if (shut_down(run, item, err) != STATUS_OK || set_original_autostart(run, item, "false", err) != STATUS_OK) {
        return (int)err->code;
    }
    crash_point("migrate-from:autostart-disabled");
    return STATUS_OK;
}

/* Step 2. */
static int stop_originals(struct group *group, struct error *err)
{
    for (size_t i = 0; i < group->instance_count; i++) {
        if (group->instances[i]->state < COPY_COMPLETE &&
            record_original(group, group->instances[i], err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    for (size_t i = group->instance_count; i-- > 0;) {
        struct item *item = group->instances[i];
        if (item->state < COPY_COMPLETE && stop_original(group->run, item, err) != STATUS_OK) {
            return error_prefix(err, "%s", item->label);
        }
        crash_point("migrate-from:stopped");
    }
    return STATUS_OK;
}

/* ---- the final copy ---- */

/* The server renews the cloud-init ID when cloud-init data or NICs change, which they may have since the first copy. */
static int restore_cloud_init_id(struct migration *run, const struct item *item, struct error *err)
{
    static const char key[] = "volatile.cloud-init.instance-id";
    const json_t *copy = migrate_get(run, &run->destination, copy_path(run, item, ""), err);
    if (copy == NULL) {
        return (int)err->code;
    }
    if (str_eq(json_text(json_object_get(copy, "config"), key), item_setting(item, key))) {
        return STATUS_OK;
    }
    const int status = migrate_send(run, &run->destination, "PATCH", copy_path(run, item, ""),
                                    json_pack("{s:{s:s}}", "config", key, item_setting(item, key)), err);
    if (status == STATUS_PERMISSION_DENIED) {
        migrate_progress(run, item, "cloud-init will run again, because the project forbids changing its ID");
        return STATUS_OK;
    }
    return status;
}

/* Of the volatile keys, these follow the original even after the first copy. */
static bool follows_original(const struct item *item, const char *key)
{
    return item->kind == ITEM_INSTANCE && (str_eq(key, "volatile.apply_template") ||
                                           str_eq(key, "volatile.base_image") || str_eq(strrchr(key, '.'), ".hwaddr"));
}

static bool changes_only_by_name(const char *key)
{
    return str_prefix(key, "volatile.") || str_prefix(key, "image.") || str_prefix(key, "security.protection.");
}

/* A whole configuration changes neither the server's records nor a protection, so a request before it names them. */
static int store_named_keys(struct migration *run, const struct item *item, json_t *present, json_t *wanted,
                            struct error *err)
{
    json_t *changes = json_object(), *value = NULL;
    const char *key = NULL;
    json_object_foreach(present, key, value)
    {
        if (changes_only_by_name(key) && json_object_get(wanted, key) == NULL) {
            json_object_set_new(changes, key, json_string(""));
        }
    }
    json_object_foreach(wanted, key, value)
    {
        if (changes_only_by_name(key) && !json_equal(json_object_get(present, key), value)) {
            json_object_set(changes, key, value);
        }
    }
    if (item->kind != ITEM_INSTANCE || json_object_size(changes) == 0) {
        json_decref(changes);
        return STATUS_OK;
    }
    return migrate_send(run, &run->destination, "PATCH", copy_path(run, item, ""),
                        json_pack("{s:o}", "config", changes), err);
}

/* Gives the copy the original's present configuration. */
static int store_configuration(struct migration *run, const struct item *item, struct error *err)
{
    const json_t *copy = migrate_get(run, &run->destination, copy_path(run, item, ""), err);
    if (copy == NULL) {
        return (int)err->code;
    }
    json_t *body = json_deep_copy(item->wanted), *config = json_object_get(body, "config"), *value = NULL;
    const char *key = NULL;
    remove_volatile_keys(config);
    json_object_foreach(json_object_get(copy, "config"), key, value)
    {
        if (str_prefix(key, "volatile.") && !follows_original(item, key)) {
            json_object_set(config, key, value);
        }
    }
    json_object_foreach(json_object_get(item->wanted, "config"), key, value)
    {
        if (follows_original(item, key)) {
            json_object_set(config, key, value);
        }
    }
    json_object_update_new(config, marks_make(run, item, item->state));
    if (store_named_keys(run, item, json_object_get(copy, "config"), config, err) != STATUS_OK) {
        json_decref(body);
        return (int)err->code;
    }
    if (migrate_send(run, &run->destination, "PUT", copy_path(run, item, ""), body, err) != STATUS_OK) {
        return (int)err->code;
    }
    return item->kind == ITEM_INSTANCE ? restore_cloud_init_id(run, item, err) : STATUS_OK;
}

/* Step 3. */
static int copy_changes(struct group *group, struct error *err)
{
    struct migration *run = group->run;
    const size_t count = group->volume_count + group->instance_count;
    for (size_t i = 0; group->changed && i < count; i++) {
        struct item *item = i < group->volume_count ? group->volumes[i] : group->instances[i - group->volume_count];
        if (item->state < COPY_COMPLETE) {
            migrate_progress(run, item, "copying the last changes");
            if (transfer_item(run, item, PASS_FINAL, err) != STATUS_OK) {
                return (int)err->code;
            }
        }
    }
    for (size_t i = 0; i < group->instance_count; i++) {
        struct item *item = group->instances[i];
        if (reload_original(group, item, err) != STATUS_OK) {
            return (int)err->code;
        }
        if (!is_stopped(item->record) || !str_eq(json_text(item->record, "last_used_at"), item->last_used)) {
            return error_set(err, STATUS_ABORTED, "%s: It was started at the source during the final copy",
                             item->label);
        }
    }
    for (size_t i = 0; i < count; i++) {
        struct item *item = i < group->instance_count ? group->instances[i] : group->volumes[i - group->instance_count];
        if (item->state < COPY_COMPLETE && store_configuration(run, item, err) != STATUS_OK) {
            return error_prefix(err, "%s", item->label);
        }
        if (item->state < COPY_COMPLETE && store_state(run, item, COPY_COMPLETE, err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    return STATUS_OK;
}

/* ---- starting ---- */

/* Brings an instance of either server to the status that the original had. */
static int restore_status(struct migration *run, struct server *server, const struct item *item, struct error *err)
{
    const json_t *record = migrate_get(run, server, item_path(run, server, item, "", NULL), err);
    if (record == NULL) {
        return (int)err->code;
    }
    if (is_stopped(record) && !str_eq(item->status, "Stopped")) {
        migrate_progress(run, item, server == &run->source ? "starting again at the source" : "starting");
        if (change_state(run, server, item, "start", false, err) != STATUS_OK) {
            return (int)err->code;
        }
        crash_point("migrate-from:running");
    }
    const bool freeze = str_eq(item->status, "Frozen") && !str_eq(json_text(record, "status"), "Frozen");
    return freeze ? change_state(run, server, item, "freeze", false, err) : STATUS_OK;
}

/* Step 4. */
static int start_copies(struct group *group, struct error *err)
{
    struct migration *run = group->run;
    run->ignores_interrupt = true; /* after an interrupt, finishing is now the shortest way to end the downtime */
    for (size_t i = 0; i < group->instance_count; i++) {
        struct item *item = group->instances[i];
        if (restore_status(run, &run->destination, item, err) != STATUS_OK) {
            group->started |= !is_stopped(migrate_get(run, &run->destination, copy_path(run, item, ""), ERROR_IGNORED));
            return error_prefix(err, "%s", item->label);
        }
        group->started |= !str_eq(item->status, "Stopped");
    }
    group->started = true;
    for (size_t i = 0; i < group->volume_count + group->instance_count; i++) {
        struct item *item = i < group->volume_count ? group->volumes[i] : group->instances[i - group->volume_count];
        if (verify_copy(run, item, err) != STATUS_OK) {
            return error_prefix(err, "%s", item->label);
        }
        if (store_state(run, item, COPY_DONE, err) != STATUS_OK) {
            return (int)err->code;
        }
        migrate_progress(run, item, "done");
        run->steps_done++;
    }
    return STATUS_OK;
}

/* A mark that stays makes the next run remember the original's status and boot.autostart. */
static void return_original(struct migration *run, struct item *item)
{
    struct error err = ERROR_INIT;
    const char *autostart = original_autostart(item);
    bool returned = !item->stop_pending;
    if (set_original_autostart(run, item, autostart, &err) != STATUS_OK) {
        item_remark(item, "The original may still have boot.autostart=false. At the source, %s%s (%s).",
                    *autostart != '\0' ? "set it to " : "unset it", autostart, err.text);
        returned = false;
    }
    if (restore_status(run, &run->source, item, &err) != STATUS_OK) {
        item_remark(item, "The original is out of service. Start it at the source (%s).", err.text);
        returned = false;
    }
    if (returned) {
        (void)store_state(run, item, COPY_STARTED, ERROR_IGNORED); /* the next run also copes with the old mark */
    }
}

/* Returns the originals to service. The marks are reset first, so that no later run starts an outdated copy. */
static int roll_back(struct group *group, struct error *err)
{
    struct migration *run = group->run;
    run->ignores_interrupt = true;
    for (size_t i = 0; i < group->volume_count + group->instance_count; i++) {
        struct item *item = i < group->volume_count ? group->volumes[i] : group->instances[i - group->volume_count];
        if (item->state == COPY_COMPLETE &&
            store_state(run, item, item->kind == ITEM_VOLUME ? COPY_STARTED : COPY_STOPPING, err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    for (size_t i = 0; i < group->instance_count; i++) {
        if (group->instances[i]->state == COPY_STOPPING) {
            return_original(run, group->instances[i]);
        }
    }
    return STATUS_OK;
}

static void collect_group(struct group *group, const struct item *leader)
{
    struct migration *run = group->run;
    bool complete = true;
    for (size_t i = 0; i < run->source.count; i++) {
        struct item *item = run->source.items[i];
        if (item->leader != leader || item->action < ACTION_KEEP) {
            continue;
        }
        complete &= item->state >= COPY_COMPLETE;
        group->started |= item->state == COPY_DONE && item->kind == ITEM_INSTANCE;
        if (item->state != COPY_DONE) {
            struct item ***list = item->kind == ITEM_VOLUME ? &group->volumes : &group->instances;
            size_t *count = item->kind == ITEM_VOLUME ? &group->volume_count : &group->instance_count;
            *list = arena_grow(&run->arena, *list, *count, sizeof(void *));
            (*list)[(*count)++] = item;
        }
    }
    group->started |= complete; /* by the run that was interrupted */
    if (group->instance_count > 1) {
        qsort(group->instances, group->instance_count, sizeof(void *), group_compare_start_order);
    }
}

static int place_and_copy(struct group *group, struct error *err)
{
    if (group->instance_count > 0 && group_is_unplaced(group->run, group->instances[0]) &&
        choose_member(group, err) != STATUS_OK) {
        return (int)err->code;
    }
    return copy_while_running(group, err);
}

int cutover_prepare(struct migration *run, const struct item *leader, struct error *err)
{
    struct group group = {.run = run};
    collect_group(&group, leader);
    return place_and_copy(&group, err);
}

int cutover_group(struct migration *run, const struct item *leader, struct error *err)
{
    struct group group = {.run = run};
    struct error rollback = ERROR_INIT;
    collect_group(&group, leader);
    if (place_and_copy(&group, err) == STATUS_OK && stop_originals(&group, err) == STATUS_OK &&
        copy_changes(&group, err) == STATUS_OK && start_copies(&group, err) == STATUS_OK) {
        run->ignores_interrupt = false;
        return STATUS_OK;
    }
    if (group.started) {
        fprintf(stderr, "The originals stay stopped, because the copies may have run.\n");
    } else if (roll_back(&group, &rollback) != STATUS_OK) {
        fprintf(stderr, "Failed to return the originals to service: %s\n", rollback.text);
    }
    return (int)err->code;
}
