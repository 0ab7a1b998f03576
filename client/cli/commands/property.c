/* See property.h. */
#include "property.h"

#include "client/cli/commands/noun.h"
#include "client/cli/core/call.h"
#include "client/cli/core/output.h"
#include "client/cli/core/terminal.h"
#include "proto/core/cleanup.h"
#include "proto/core/hint.h"

#include <stdcountof.h>
#include <string.h>

/* The update methods also have fields that select the object. */
static const char *const changeable[] = {"description", "architecture", "ephemeral", "failure_domain", "expires_at"};

static bool is_offered(const struct noun *noun, const char *name)
{
    for (const char *const *field = noun->writable; field != NULL && *field != NULL; field++) {
        if (str_eq(*field, name)) {
            return true;
        }
    }
    return noun->writable == NULL && !str_eq(name, "architecture");
}

static bool can_change(const struct noun *noun, const json_t *record, const char *name)
{
    for (size_t i = 0; i < countof(changeable); i++) {
        if (str_eq(changeable[i], name)) {
            return json_object_get(record, name) != NULL && is_offered(noun, name);
        }
    }
    return false;
}

/* Lists the properties that can be changed, or with a NULL `noun` all. */
static int hint_properties(const struct noun *noun, const json_t *record, struct error *err)
{
    struct buf choices = {0};
    for (void *at = json_object_iter((json_t *)record); at != NULL; at = json_object_iter_next((json_t *)record, at)) {
        if (noun == NULL || can_change(noun, record, json_object_iter_key(at))) {
            buf_printf(&choices, "%s ", json_object_iter_key(at));
        }
    }
    if (choices.len > 0) {
        error_hint_choices(err, choices.data);
    }
    buf_free(&choices);
    return (int)err->code;
}

static int check_object(const struct cli *cli, const struct noun *noun, struct error *err)
{
    if (noun == &noun_instances && strchr(cli->argv[0], '/') != NULL) {
        error_set(err, STATUS_INVALID_ARGUMENT, "--property does not apply to the snapshots of instances");
        return error_hint(err, "use \"%s config show\" or \"%s config edit\"", cli->program, cli->program);
    }
    if (cli->argc < 2 || (noun == &noun_instances && strchr(cli->argv[0], '=') != NULL)) {
        return error_because(err, CAUSE_TOO_FEW_ARGUMENTS, STATUS_INVALID_ARGUMENT,
                             "--property needs an instance and a property, because the server has only keys");
    }
    return STATUS_OK;
}

int property_get(struct cli *cli, const struct noun *noun, struct error *err)
{
    struct covey_client *client = NULL;
    json_auto_t *record = NULL;
    if (check_object(cli, noun, err) != STATUS_OK || noun_get(cli, noun, &client, &record, NULL, err) != STATUS_OK) {
        return (int)err->code;
    }
    const json_t *value = json_object_get(record, cli->argv[1]);
    if (value == NULL) {
        error_set(err, STATUS_NOT_FOUND, "The property \"%.64s\" does not exist", cli->argv[1]);
        return hint_properties(NULL, record, err);
    }
    if (json_is_array(value) || json_is_object(value)) {
        return cli_print_yaml(value);
    }
    AUTO(free_memory) char *other = json_dumps(value, JSON_ENCODE_ANY);
    terminal_print_value(json_is_string(value) ? json_string_value(value) : json_is_null(value) ? "" : other);
    return STATUS_OK;
}

struct change {
    const struct noun *noun;
    json_t *values; /* texts; "" clears a property */
};

static int change_one(const struct noun *noun, json_t *record, const char *name, const char *text, struct error *err)
{
    bool is_on = false;
    if (!can_change(noun, record, name)) {
        error_set(err, STATUS_INVALID_ARGUMENT, "The property \"%.64s\" %s", name,
                  json_object_get(record, name) != NULL ? "cannot be set with this command" : "does not exist");
        return hint_properties(noun, record, err);
    }
    if (!json_is_boolean(json_object_get(record, name))) {
        const bool never = *text == '\0' && str_eq(name, "expires_at");
        json_object_set_new(record, name, json_string(never ? "0001-01-01T00:00:00Z" : text));
        return STATUS_OK;
    }
    if (*text != '\0' && parse_bool(text, &is_on) != 0) {
        return error_choice(err, "true false", "Invalid value \"%.64s\" of the property \"%s\"", text, name);
    }
    json_object_set_new(record, name, json_boolean(is_on));
    return STATUS_OK;
}

static int change_record(struct cli *cli, json_t *record, void *ud, struct error *err)
{
    const struct change *change = ud;
    for (void *at = json_object_iter(change->values); at != NULL; at = json_object_iter_next(change->values, at)) {
        const char *text = json_string_value(json_object_iter_value(at));
        if (change_one(change->noun, record, json_object_iter_key(at), text, err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    return STATUS_OK;
}

int property_set(struct cli *cli, const struct noun *noun, struct error *err)
{
    if (check_object(cli, noun, err) != STATUS_OK) {
        return (int)err->code;
    }
    json_auto_t *values = cli_changes(cli->argv + 1, cli->argc - 1, err);
    return values != NULL ? noun_change_first_of(cli, noun, change_record, &(struct change){noun, values}, err)
                          : (int)err->code;
}

int property_unset(struct cli *cli, const struct noun *noun, struct error *err)
{
    if (check_object(cli, noun, err) != STATUS_OK) {
        return (int)err->code;
    }
    json_auto_t *values = json_pack("{s:s}", cli->argv[1], "");
    return noun_change_first_of(cli, noun, change_record, &(struct change){noun, values}, err);
}

bool property_is_meant(const json_t *record, const char *name)
{
    return json_object_get(record, name) != NULL && json_object_get(json_object_get(record, "config"), name) == NULL;
}

void property_warn_if_meant(const json_t *record, const char *name)
{
    if (property_is_meant(record, name)) {
        line_fprintf(stderr, "Warning: \"%s\" is a property and not a key; add --property\n", name);
    }
}
