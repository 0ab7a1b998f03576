/* See snapshot_reuse.h. */
#include "snapshot_reuse.h"

#include "client/cli/core/call.h"

enum { RANDOM_BYTES = 4 };

/* A copy of `base` with this name, and with the fields of `more` unless that is NULL. */
static json_t *with_name(json_t *base, const char *name, json_t *more)
{
    json_t *request = json_copy(base);
    json_object_update(request, more);
    json_object_set_new(request, "name", json_string(name));
    return request;
}

int snapshot_create_reusing(struct cli *cli, struct covey_client *client, const struct snapshot_methods *methods,
                            json_t *owner, json_t *request, struct error *err)
{
    const char *name = json_text(request, "name");
    json_auto_t *former = NULL;
    const int found = cli_call(cli, client, methods->get, with_name(owner, name, NULL), &former, err);
    if (found == STATUS_NOT_FOUND) {
        *err = (struct error)ERROR_INIT;
        return cli_call_wait(cli, client, methods->create, json_incref(request), NULL, err);
    }
    if (found != STATUS_OK) {
        return found;
    }
    char random[2 * RANDOM_BYTES + 1], interim[sizeof "reuse-" + sizeof random];
    random_hex(random, RANDOM_BYTES);
    snprintf(interim, sizeof interim, "reuse-%s", random);
    if (cli_call_wait(cli, client, methods->create, with_name(request, interim, NULL), NULL, err) != STATUS_OK) {
        return (int)err->code;
    }
    json_auto_t *renaming = json_pack("{s:s}", "old_name", interim);
    const int deleted = cli_call_wait(cli, client, methods->delete, with_name(owner, name, NULL), NULL, err);
    if (deleted == STATUS_NOT_FOUND) { /* it has expired meanwhile */
        *err = (struct error)ERROR_INIT;
    }
    if ((deleted != STATUS_OK && deleted != STATUS_NOT_FOUND) ||
        cli_call_wait(cli, client, methods->rename, with_name(owner, name, renaming), NULL, err) != STATUS_OK) {
        return error_prefix(err, "The new snapshot has the name %s instead of %s", interim, name);
    }
    return STATUS_OK;
}
