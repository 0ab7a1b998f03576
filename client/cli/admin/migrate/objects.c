/* Creates the objects that need no downtime: everything except instances and volumes. Each step can be repeated. */
#include "client/cli/admin/migrate/migrate.h"

static bool is_defined_on(const struct item *network, const char *member)
{
    json_t *location = NULL;
    size_t i = 0;
    json_array_foreach(network != NULL ? json_object_get(network->record, "locations") : NULL, i, location)
    {
        if (str_eq(json_string_value(location), member)) {
            return true;
        }
    }
    return false;
}

/* In a cluster, a network is first defined on every member. A creation that has failed has stored the shared keys. */
static void add_network_requests(struct migration *run, const struct item *item, json_t *requests)
{
    const char *member = NULL;
    json_t *record = NULL, *body = json_deep_copy(item->wanted);
    json_object_foreach(run->destination.members, member, record)
    {
        if (!is_defined_on(item->existing, member)) {
            json_array_append_new(requests, json_pack("{s:s, s:{s:s, s:s, s:O}}", "member", member, "body", "name",
                                                      item->name, "type", json_text(item->wanted, "type"), "config",
                                                      translate_member_config(run, item, member)));
        }
    }
    if (item->existing != NULL && str_eq(json_text(item->existing->record, "status"), "Errored")) {
        json_object_del(body, "config");
    } else if (!run->destination.clustered) {
        json_object_update(json_object_get(body, "config"), translate_member_config(run, item, NULL));
    }
    json_array_append_new(requests, json_pack("{s:o}", "body", body));
}

json_t *object_requests(struct migration *run, const struct item *item)
{
    json_t *requests = migrate_own(run, json_array());
    if (item->kind == ITEM_NETWORK) {
        add_network_requests(run, item, requests);
    } else { /* a forward without a member applies to all members */
        json_array_append_new(requests, json_pack("{s:O, s:s*}", "body", item->wanted, "member", item->member));
    }
    return requests;
}

/* The destination downloads the image from the source. */
static int copy_image(struct migration *run, const struct item *item, struct error *err)
{
    const json_t *token = NULL;
    if (!json_is_true(json_object_get(item->record, "public"))) {
        token =
            migrate_start(run, &run->source, "POST", item_path(run, &run->source, item, "/secret", NULL), NULL, err);
        if (token == NULL) {
            return (int)err->code;
        }
    }
    const char *secret = json_text(json_object_get(json_object_get(token, "metadata"), "metadata"), "secret");
    json_t *body = json_deep_copy(item->wanted);
    json_object_set_new(body, "source",
                        json_pack("{s:s, s:s, s:s, s:s, s:s, s:s, s:s, s:s}", "type", "image", "mode", "pull", "server",
                                  run->url, "protocol", "lxd", "certificate", run->certificate, "fingerprint",
                                  item->name, "secret", secret, "project", item->project));
    json_object_set_new(json_object_get(body, "source"), "image_type", json_string(json_text(item->record, "type")));
    return migrate_send(run, &run->destination, "POST", item_path(run, &run->destination, item, NULL, NULL), body, err);
}

int object_write(struct migration *run, struct item *item, struct error *err)
{
    migrate_progress(run, item,
                     item->kind == ITEM_IMAGE         ? "copying"
                     : item->action == ACTION_REPLACE ? "replacing"
                                                      : "creating");
    if (item->kind == ITEM_IMAGE) {
        return copy_image(run, item, err);
    }
    const bool replaces = item->action == ACTION_REPLACE;
    json_t *requests = object_requests(run, item), *request = NULL;
    size_t i = 0;
    json_array_foreach(requests, i, request)
    {
        const char *path = item_path(run, &run->destination, item, replaces ? "" : NULL, json_text(request, "member"));
        if (migrate_send(run, &run->destination, replaces ? "PUT" : "POST", path,
                         json_incref(json_object_get(request, "body")), err) != STATUS_OK) {
            return (int)err->code;
        }
        if (i + 1 < json_array_size(requests)) {
            crash_point("migrate-from:network-defined");
        }
    }
    return STATUS_OK;
}
