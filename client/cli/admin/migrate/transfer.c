/* Copies the data of one instance or volume, with its hard links, and compares the copy's files with the original's. */
#include "client/cli/admin/migrate/listing.h"

json_t *transfer_request(struct migration *run, const struct item *item, const json_t *offer)
{
    const json_t *operation = json_object_get(offer, "metadata");
    json_t *request = json_deep_copy(item->wanted);
    json_t *source = json_pack("{s:s, s:s, s:s, s:b}", "type", "migration", "mode", offer != NULL ? "pull" : "push",
                               "certificate", run->certificate, "refresh", item->state != COPY_NONE);
    if (item->state != COPY_NONE) { /* its marks show that it is the copy */
        json_object_set_new(source, "replace", json_true());
    }
    if (offer != NULL) {
        json_object_update_new(source,
                               json_pack("{s:o, s:O?}", "operation",
                                         json_sprintf("%s/1.0/operations/%s", run->url, json_text(operation, "id")),
                                         "secrets", json_object_get(operation, "metadata")));
    }
    if (item->kind == ITEM_INSTANCE) {
        json_object_update_new(source, json_pack("{s:b, s:O*, s:O*, s:O}", "keep_identity", 1, "created_at",
                                                 json_object_get(item->record, "created_at"), "last_used_at",
                                                 json_object_get(item->record, "last_used_at"), "snapshots",
                                                 settings_of_snapshots(run, item)));
    }
    if (item->kind == ITEM_VOLUME) {
        json_t *names = json_array();
        for (size_t i = 0; i < json_array_size(item->snapshots); i++) {
            json_array_append_new(names, json_string(snapshot_name(json_array_get(item->snapshots, i))));
        }
        json_object_set_new(source, "snapshots", names);
    }
    json_object_set_new(request, "source", source);
    json_object_update_new(json_object_get(request, "config"),
                           marks_make(run, item, item->state != COPY_NONE ? item->state : COPY_STARTED));
    return request;
}

/* `files` is NULL if the hard links are not known. */
static int send_data(struct migration *run, struct item *item, bool live, const struct listing *files,
                     struct error *err)
{
    const char *destination = item_path(run, &run->destination, item, NULL, item->member);
    json_t *links = files != NULL ? listing_hard_links(files) : NULL; /* first, because the offer soon expires */
    const json_t *offer = migrate_start(
        run, &run->source, "POST", item_url(run, &run->source, item, ""),
        json_pack("{s:s, s:b, s:b, s:b}", "name", item->name, "migration", 1, "live", 0, "allow_inconsistent", live),
        err);
    if (offer == NULL) {
        json_decref(links);
        return (int)err->code;
    }
    crash_point("migrate-from:offered");
    json_t *request = transfer_request(run, item, offer);
    if (links != NULL) {
        json_object_set_new(json_object_get(request, "source"), "hard_links", links);
    }
    const json_t *response = migrate_start(run, &run->destination, "POST", destination, request, err);
    crash_point(item->state == COPY_NONE ? "migrate-from:creating" : "migrate-from:refreshing");
    if (migrate_wait(run, &run->destination, response, offer, err) != STATUS_OK) {
        return (int)err->code;
    }
    item->state = item->state != COPY_NONE ? item->state : COPY_STARTED;
    return STATUS_OK;
}

static int send_and_compare(struct migration *run, struct item *item, enum transfer_pass pass, bool with_snapshots,
                            struct error *err)
{
    struct listing original = {0}, copy = {0};
    size_t differences = 0;
    const bool listed = listing_read(run, &run->source, item, with_snapshots, &original, err) == STATUS_OK &&
                        send_data(run, item, pass != PASS_FINAL, &original, err) == STATUS_OK &&
                        listing_read(run, &run->destination, item, with_snapshots, &copy, err) == STATUS_OK;
    if (listed) {
        differences = listing_compare(item, &original, &copy, item->snapshots, pass == PASS_LIVE);
        item->files_compared += pass == PASS_LIVE ? 0 : original.count;
    }
    listing_free(&original);
    listing_free(&copy);
    if (!listed) {
        return (int)err->code;
    }
    if (differences > 0) {
        return error_set(err, STATUS_DATA_LOSS,
                         "%zu of the copy's files differ%s from the original's. Delete the copy to transfer everything "
                         "again, or accept the differences with --no-verify",
                         differences, differences == 1 ? "s" : "");
    }
    return STATUS_OK;
}

/* Returns the second of each snapshot's creation, by name. */
static json_t *snapshot_dates(struct migration *run, const json_t *snapshots)
{
    json_t *dates = migrate_own(run, json_object());
    for (size_t i = 0; i < json_array_size(snapshots); i++) {
        const json_t *snapshot = json_array_get(snapshots, i);
        json_object_set_new(dates, snapshot_name(snapshot), json_integer(snapshot_second(snapshot, "created_at")));
    }
    return dates;
}

/* A transfer skips only the snapshots that the copy has with the same date. */
static int remember_snapshots(struct migration *run, struct item *item, struct error *err)
{
    const json_t *copied = inventory_snapshots(run, &run->destination, item, err);
    item->compared_snapshots = snapshot_dates(run, copied);
    return copied != NULL ? STATUS_OK : (int)err->code;
}

/* LXD 5.0 refuses to send a machine that is running. The versions that can move one live do not. */
static bool must_stop_first(const struct migration *run, const struct item *item)
{
    if (item->kind != ITEM_INSTANCE || !str_eq(json_text(item->record, "type"), "virtual-machine") ||
        str_eq(json_text(item->record, "status"), "Stopped")) {
        return false;
    }
    for (size_t i = 0; i < json_array_size(run->source.extensions); i++) {
        if (str_eq(json_string_value(json_array_get(run->source.extensions, i)), "migration_vm_live")) {
            return false;
        }
    }
    return true;
}

/* The copy must exist before the original stops, because it holds the marks. The final pass brings its data. */
static int create_empty_copy(struct migration *run, struct item *item, struct error *err)
{
    migrate_progress(run, item, "the source sends this machine only after it has stopped");
    if (item->state != COPY_NONE) {
        return STATUS_OK;
    }
    json_t *request = transfer_request(run, item, NULL), *source = json_object_get(request, "source");
    json_object_set_new(request, "source",
                        json_pack("{s:s, s:b, s:O*, s:O*}", "type", "none", "keep_identity", 1, "created_at",
                                  json_object_get(source, "created_at"), "last_used_at",
                                  json_object_get(source, "last_used_at")));
    const char *path = item_path(run, &run->destination, item, NULL, item->member);
    if (migrate_send(run, &run->destination, "POST", path, request, err) != STATUS_OK) {
        return error_prefix(err, "%s", item->label);
    }
    item->state = COPY_STARTED;
    return STATUS_OK;
}

int transfer_item(struct migration *run, struct item *item, enum transfer_pass pass, struct error *err)
{
    /* A volume's UID/GID map may have changed. The caller reads instances. */
    if ((item->kind == ITEM_VOLUME && inventory_reload(run, item, err) != STATUS_OK) ||
        inventory_read_snapshots(run, item, err) != STATUS_OK) {
        return error_prefix(err, "%s", item->label);
    }
    if (pass == PASS_LIVE && must_stop_first(run, item)) {
        return create_empty_copy(run, item, err);
    }
    /* LXD and Incus offer the snapshots of a volume without dates, so each transfer has all of them again. */
    const bool new_snapshots =
        json_array_size(item->snapshots) > 0 &&
        (item->kind == ITEM_VOLUME || !json_equal(snapshot_dates(run, item->snapshots), item->compared_snapshots));
    const bool compares = !item->unverified && (pass != PASS_LIVE || new_snapshots);
    run->abandons_transfer = pass != PASS_FINAL;
    const int status = compares ? send_and_compare(run, item, pass, new_snapshots, err)
                                : send_data(run, item, pass != PASS_FINAL, NULL, err);
    run->abandons_transfer = false;
    if (status != STATUS_OK || (new_snapshots && remember_snapshots(run, item, err) != STATUS_OK)) {
        return error_prefix(err, "%s", item->label);
    }
    return STATUS_OK;
}
