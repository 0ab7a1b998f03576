/* Creates the objects that need no downtime: everything except instances and volumes. Each step can be repeated. */
#include "client/cli/admin/migrate/migrate.h"

static int post_object(struct migration *run, const struct item *item, const char *member, json_t *body,
                       struct error *err)
{
    return migrate_send(run, &run->destination, "POST", item_path(run, &run->destination, item, NULL, member), body,
                        err);
}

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

/* In a cluster, a network is first defined on every member. */
static int create_network(struct migration *run, const struct item *item, struct error *err)
{
    const char *member = NULL;
    json_t *record = NULL;
    json_object_foreach(run->destination.members, member, record)
    {
        if (is_defined_on(item->existing, member)) {
            continue;
        }
        json_t *definition = json_pack("{s:s, s:s, s:O}", "name", item->name, "type", json_text(item->wanted, "type"),
                                       "config", translate_member_config(run, item, member));
        if (post_object(run, item, member, definition, err) != STATUS_OK) {
            return (int)err->code;
        }
        crash_point("migrate-from:network-defined");
    }
    json_t *body = json_deep_copy(item->wanted);
    if (!run->destination.clustered) {
        json_object_update(json_object_get(body, "config"), translate_member_config(run, item, NULL));
    }
    return post_object(run, item, NULL, body, err);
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
    return post_object(run, item, NULL, body, err);
}

int object_write(struct migration *run, struct item *item, struct error *err)
{
    migrate_progress(run, item,
                     item->kind == ITEM_IMAGE         ? "copying"
                     : item->action == ACTION_REPLACE ? "replacing"
                                                      : "creating");
    if (item->action == ACTION_REPLACE) {
        return migrate_send(run, &run->destination, "PUT", item_path(run, &run->destination, item, "", NULL),
                            json_incref(item->wanted), err);
    }
    switch (item->kind) {
    case ITEM_NETWORK:
        return create_network(run, item, err);
    case ITEM_IMAGE:
        return copy_image(run, item, err);
    default: /* a forward without a member applies to all members */
        return post_object(run, item, item->member, json_incref(item->wanted), err);
    }
}
