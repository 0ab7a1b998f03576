/* What a PUT or PATCH of /1.0 asks for: sorts keys into global and local, checks all before anything happens. Pure. */
#include "server/core/base/keys.h"
#include "server.h"
#include "server/model/backups/bucket_rules.h"
#include "server/model/keys/server_keys.h"

#include "server/model/keys/spelling.h"
#include <stdlib.h>
#include <string.h>

typedef Google__Protobuf__Value value_t;

static const char *go_kind(const value_t *value)
{
    switch (value->kind_case) {
    case GOOGLE__PROTOBUF__VALUE__KIND_NUMBER_VALUE:
        return "float64";
    case GOOGLE__PROTOBUF__VALUE__KIND_BOOL_VALUE:
        return "bool";
    case GOOGLE__PROTOBUF__VALUE__KIND_STRUCT_VALUE:
        return "map";
    case GOOGLE__PROTOBUF__VALUE__KIND_LIST_VALUE:
        return "slice";
    default:
        return "invalid";
    }
}

bool server__reads_texts_only(const char *client)
{
    return str_prefix(client, "Incus ") || str_prefix(client, "LXC-MIGRATE "); /* incus-migrate */
}

bool server__sets_again(const char *stored, const char *value, bool replace)
{
    return !replace || !str_eq(stored, value);
}

/* The row of a backup target's key has "*" in place of the name, which instances must be able to refer to. */
static int check_target_name(const char *name, struct error *err)
{
    const char *start = name + strlen("backups.target.");
    char *target = xasprintf("%.*s", (int)(strrchr(name, '.') - start), start);
    const int status = bucket_name_check(target, err);
    free(target);
    return status == STATUS_OK ? STATUS_OK : error_prefix(err, "Invalid target name");
}

/* The error has the key's name as the request has it. */
static int check_setting(const struct config_key *key, const char *name, const char *text, struct error *err)
{
    struct error reason = ERROR_INIT;
    const bool sets_target = str_prefix(key->name, "backups.target.*.") && !str_empty(text);
    const char *own_name = sets_target ? key->name + strlen("backups.target.*.") : name;
    if (!config_restore_unconfirmed() && spelling_check_unit(NULL, own_name, text, err) != STATUS_OK) {
        return (int)err->code;
    }
    if ((!sets_target || check_target_name(name, &reason) == STATUS_OK) && config_key_check(key, text, &reason) == STATUS_OK) {
        return STATUS_OK;
    }
    struct config_key named = *key;
    named.name = name;
    return config_key_refuse(&named, text, reason.text, err);
}

static bool has_secret(const json_t *config, const char *name)
{
    const json_t *value = json_object_get(config, name);
    return value != NULL && key_is_secret(config_key_find(name), json_string_value(value));
}

/* One key; the whole refusal in err. */
static int read_key(const char *name, const value_t *value, const json_t *now, struct config_change *out, struct error *err)
{
    const struct config_key *key = config_key_find(name);
    const bool write_only = key != NULL && key->secrecy == KEY_WRITE_ONLY;
    const char *text = NULL;
    bool null = value == NULL || value->kind_case == GOOGLE__PROTOBUF__VALUE__KIND_NULL_VALUE || value->kind_case == GOOGLE__PROTOBUF__VALUE__KIND__NOT_SET;
    if (null) {
        text = "";
    } else if (value->kind_case == GOOGLE__PROTOBUF__VALUE__KIND_STRING_VALUE) {
        text = value->string_value;
        if (write_only && str_eq(text, SECRET_MASK)) { /* anybody could guess that secret */
            error_set(err, STATUS_INVALID_ARGUMENT, "cannot set '%s' to 'true', which only stands for a hidden value; give the secret itself", name);
            return error_field(err, "config.%s", name);
        }
    } else if (value->kind_case == GOOGLE__PROTOBUF__VALUE__KIND_BOOL_VALUE && value->bool_value && (write_only || has_secret(now, name))) {
        json_array_append_new(out->keep, json_string(name));
        return STATUS_OK;
    } else if (value->kind_case == GOOGLE__PROTOBUF__VALUE__KIND_BOOL_VALUE && key != NULL && !key_is_secret(key, NULL)) {
        text = value->bool_value ? "true" : "false";
    } else if (value->kind_case == GOOGLE__PROTOBUF__VALUE__KIND_BOOL_VALUE && key != NULL && value->bool_value) {
        text = SECRET_MASK; /* there is nothing to keep, so its validation fails */
    } else if (key != NULL) {
        return error_set(err, STATUS_INVALID_ARGUMENT, "cannot set '%s': invalid type %s", name, go_kind(value));
    }
    if (key == NULL) {
        return error_because(err, CAUSE_UNKNOWN_KEY, STATUS_INVALID_ARGUMENT, "cannot set '%s' to '%s': unknown key", name, text != NULL ? text : "");
    }
    struct error reason = ERROR_INIT;
    const char *present = json_string_value(json_object_get(now, name));
    const bool activates = server_key_was_ignored(name) && server__sets_again(present, text, out->replace);
    if ((present == NULL || strcmp(present, text) != 0 || activates) && check_setting(key, name, text, err) != STATUS_OK) {
        return (int)err->code;
    }
    char canonical[300];
    bool flag = false;
    if (key->type->kind == VALUE_ADDRESS && !str_empty(text) && 
        address_with_port(text, key->port != 0 ? key->port : ADDRESS_PORT, canonical, sizeof canonical, &reason) == STATUS_OK) {
        json_object_set_new(out->written, name, json_string(text));
        text = canonical;
    } else if (key->type->kind == VALUE_BOOL && !str_empty(text) && parse_bool(text, &flag) == 0) {
        text = flag ? "true" : "false"; /* one spelling, so that it can be compared with the default */
    }
    json_object_set_new(key->local ? out->local : out->global, name, json_string(text));
    return STATUS_OK;
}

void server__texts_only(json_t *visible)
{
    const char *name;
    json_t *value;
    json_object_foreach(visible, name, value) {
        if (json_is_true(value)) {
            json_object_set_new(visible, name, json_string("true"));
        }
    }
}

void server__keep_shown(Google__Protobuf__Struct *config, const json_t *now)
{
    for (size_t i = 0; config != NULL && i < config->n_fields; i++) {
        value_t *value = config->fields[i]->value;
        const bool shown = value != NULL && value->kind_case == GOOGLE__PROTOBUF__VALUE__KIND_STRING_VALUE &&
                           strcmp(value->string_value, "true") == 0;
        if (shown && has_secret(now, config->fields[i]->key)) {
            value->kind_case = GOOGLE__PROTOBUF__VALUE__KIND_BOOL_VALUE;
            value->bool_value = true;
        }
    }
}

/* A member evacuates if either spelling of the key says so, which would silently void the other's new value. */
static int check_shutdown_actions(const struct config_change *change, const json_t *now, struct error *err)
{
    static const char *const names[] = {"cluster.shutdown_action", "core.shutdown_action"};
    for (size_t i = 0; i < 2; i++) {
        const char *value = json_string_value(json_object_get(change->global, names[i])), *other = names[1 - i];
        const json_t *others = change->replace || json_object_get(change->global, other) != NULL ? change->global : now;
        if (!str_empty(value) && !str_eq(value, "evacuate") && str_eq(json_string_value(json_object_get(others, other)), "evacuate")) {
            error_set(err, STATUS_INVALID_ARGUMENT, "cannot set '%s' to '%s': %s is evacuate; unset that key instead", names[i], value, other);
            return error_field(err, "config.%s", names[i]);
        }
    }
    return STATUS_OK;
}

int config_change_read(const Google__Protobuf__Struct *config, const json_t *now, bool replace, struct config_change *out, struct error *err)
{
    const char *first_name = NULL;
    const Google__Protobuf__Value *first_value = NULL;
    struct error first = ERROR_INIT;
    size_t more = 0;
    *out = (struct config_change){.global = json_object(), .local = json_object(), .keep = json_array(), .written = json_object(), .replace = replace};
    for (size_t i = 0; config != NULL && i < config->n_fields; i++) {
        struct error one = ERROR_INIT;
        const char *name = config->fields[i]->key;
        if (read_key(name, config->fields[i]->value, now, out, &one) == STATUS_OK) {
            continue;
        }
        more += first_name != NULL;
        if (first_name == NULL || strcmp(name, first_name) < 0) {
            first_name = name;
            first_value = config->fields[i]->value;
            first = one;
        }
    }
    if (first_name == NULL) {
        return check_shutdown_actions(out, now, err);
    }
    if (more == 0) {
        error_set(err, STATUS_INVALID_ARGUMENT, "%s", first.text);
    } else {
        error_set(err, STATUS_INVALID_ARGUMENT, "%.900s (and %zu more errors)", first.text, more);
    }
    err->cause = first.cause;
    error_field(err, "config.%s", first_name);
    const bool is_text = first_value != NULL && first_value->kind_case == GOOGLE__PROTOBUF__VALUE__KIND_STRING_VALUE;
    return server_key_hint(first_name, is_text ? first_value->string_value : "", err);
}

bool config_change_keeps(const struct config_change *change, const char *key)
{
    for (size_t i = 0; i < json_array_size(change->keep); i++) {
        if (str_eq(json_string_value(json_array_get(change->keep, i)), key)) {
            return true;
        }
    }
    return false;
}

void config_change_clear(struct config_change *change)
{
    json_decref(change->global);
    json_decref(change->local);
    json_decref(change->keep);
    json_decref(change->written);
    *change = (struct config_change){0};
}

json_t *server__visible_config(const json_t *global, const json_t *local)
{
    json_t *out = json_object();
    const json_t *const sources[] = {global, local};
    for (size_t i = 0; i < 2; i++) {
        const char *name;
        json_t *value;
        json_object_foreach((json_t *)sources[i], name, value) {
            const struct config_key *key = config_key_find(name);
            const char *text = json_string_value(value);
            if (str_empty(text) || (key != NULL && str_eq(key->fallback, text))) {
                continue;
            }
            if (key != NULL && key->secrecy == KEY_WRITE_ONLY) {
                json_object_set_new(out, name, json_true());
            } else {
                json_object_set_new(out, name, json_string(text));
            }
        }
    }
    return out;
}

Google__Protobuf__Struct *server__struct(const json_t *object, struct arena *arena)
{
    char *text = json_dumps(object, JSON_COMPACT);
    struct error err = ERROR_INIT;
    Google__Protobuf__Struct *out = text != NULL ? codec_struct_from_json(text, arena, &err) : NULL;
    free(text);
    covey_assert(out != NULL);
    return out;
}

char *server__config_etag(struct arena *arena, const json_t *visible)
{
    char hex[65], *text = json_dumps(visible, JSON_COMPACT | JSON_SORT_KEYS);
    covey_assert(text != NULL);
    sha256_hex(text, strlen(text), hex);
    free(text);
    return arena_strdup(arena, hex);
}
