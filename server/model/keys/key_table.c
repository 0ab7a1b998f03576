/* Lookup, validation and defaults for all key tables. See key_table.h. */
#include "key_table.h"

#include "proto/core/size.h"
#include "proto/core/speedup.h"
#include "server/model/expiry.h"
#include <string.h>

const struct value_type any_string = {VALUE_STRING};
const struct value_type any_lines = {VALUE_LINES};

const char *value_kind_name(enum value_kind kind)
{
    static const char *const names[] = {
        [VALUE_STRING] = "string",   [VALUE_LINES] = "text",          [VALUE_BOOL] = "bool",
        [VALUE_INTEGER] = "integer", [VALUE_SIZE] = "size",           [VALUE_EXPIRY] = "expiry",
        [VALUE_ADDRESS] = "address", [VALUE_SCRIPTLET] = "scriptlet",
    };
    return names[kind];
}

bool words_next(const char **list, char word[WORD_BYTES_MAX])
{
    if (str_empty(*list)) {
        return false;
    }
    const size_t length = strcspn(*list, " ");
    covey_assert(length > 0 && length < WORD_BYTES_MAX);
    memcpy(word, *list, length);
    word[length] = '\0';
    *list += length + strspn(*list + length, " ");
    return true;
}

bool words_contain(const char *list, const char *word)
{
    char item[WORD_BYTES_MAX];
    while (words_next(&list, item)) {
        if (str_eq(item, word)) {
            return true;
        }
    }
    return false;
}

static bool name_matches(const char *pattern, const char *name, bool empty_wildcard)
{
    while (*pattern == *name && *pattern != '*' && *pattern != '\0') {
        pattern++;
        name++;
    }
    if (*pattern != '*') {
        return *pattern == *name;
    }
    const size_t suffix = strlen(pattern + 1), rest = strlen(name);
    return rest >= suffix + !empty_wildcard && strcmp(name + rest - suffix, pattern + 1) == 0;
}

bool key_has_variant(const struct config_key *key, const char *variant)
{
    return variant == NULL || key->only == NULL || words_contain(key->only, variant);
}

const struct config_key *key_find(const struct key_table *table, const char *variant, const char *name)
{
    if (table->name_bytes_max != 0 && strlen(name) > table->name_bytes_max) {
        return NULL;
    }
    for (size_t i = 0; i < table->count; i++) {
        const struct config_key *key = &table->keys[i];
        if (name_matches(key->name, name, table->empty_wildcard) && key_has_variant(key, variant)) {
            return key;
        }
    }
    return NULL;
}

bool key_is_local(const struct key_table *table, const char *name)
{
    const struct config_key *key = key_find(table, NULL, name);
    return key != NULL && key->local;
}

static int64_t minimum_of(const struct value_type *type)
{
    return type->shortened ? speedup_shorten(type->min) : type->min;
}

static bool has_kind(const struct value_type *type, const char *value)
{
    bool flag = false;
    int64_t number = 0;
    switch (type->kind) {
    case VALUE_BOOL:
        return parse_bool(value, &flag) == 0;
    case VALUE_INTEGER:
        return parse_i64(value, minimum_of(type), type->max, &number) == 0;
    case VALUE_SIZE:
        return size_parse(value, &number) == 0;
    case VALUE_EXPIRY:
        return expiry_add(value, time_unix_ns(), &number) == 0;
    default:
        return true;
    }
}

static bool follows_rule(const struct value_type *type, const char *value)
{
    if (words_contain(type->aliases, value)) {
        return true;
    }
    if (type->choices != NULL && !words_contain(type->choices, value)) {
        return false;
    }
    return has_kind(type, value) && (type->accepts == NULL || type->accepts(value));
}

bool key_is_secret(const struct config_key *key, const char *value)
{
    if (key != NULL && key->secrecy == KEY_SECRET_WITH_LOGIN) {
        return value != NULL && strchr(value, '@') != NULL;
    }
    return key != NULL && (key->secrecy == KEY_SECRET || key->secrecy == KEY_WRITE_ONLY);
}

enum key_verdict key_validate(const struct key_table *table, const char *variant, const char *name, const char *value,
                              const struct config_key **key, struct error *err)
{
    *key = key_find(table, variant, name);
    if (*key == NULL) {
        return KEY_UNKNOWN;
    }
    if (str_empty(value)) {
        return KEY_VALID;
    }
    const struct value_type *type = (*key)->type;
    if (table->value_bytes_max != 0 && strlen(value) > table->value_bytes_max) {
        return KEY_TOO_LONG;
    }
    if ((*key)->secrecy >= KEY_SECRET && str_eq(value, SECRET_MASK)) { /* anybody could guess that secret */
        error_set(err, STATUS_INVALID_ARGUMENT,
                  "\"" SECRET_MASK "\" only stands for a hidden value; give the secret itself");
        return KEY_CHECK_FAILED;
    }
    if (type->check != NULL && type->check(value, err) != STATUS_OK) {
        return KEY_CHECK_FAILED;
    }
    if (words_contain(type->unimplemented, value)) {
        return KEY_NOT_IMPLEMENTED;
    }
    if (!follows_rule(type, value)) {
        return KEY_BREAKS_RULE;
    }
    return (*key)->effect == KEY_REFUSED ? KEY_NOT_IMPLEMENTED : KEY_VALID;
}

const char *key_value(const struct key_table *table, const char *name, const char *value)
{
    if (!str_empty(value)) {
        return value;
    }
    const struct config_key *key = key_find(table, NULL, name);
    covey_assert(key != NULL);
    return key->fallback;
}

bool key_bool(const struct key_table *table, const char *name, const char *value)
{
    bool flag = false;
    if (value != NULL && parse_bool(value, &flag) == 0) {
        return flag;
    }
    return str_eq(key_value(table, name, NULL), "true");
}

int64_t key_integer(const struct key_table *table, const char *name, const char *value)
{
    const struct config_key *key = key_find(table, NULL, name);
    int64_t number = 0;
    covey_assert(key != NULL && key->type->kind == VALUE_INTEGER);
    if (value != NULL && parse_i64(value, minimum_of(key->type), key->type->max, &number) == 0) {
        return number;
    }
    return key->fallback != NULL && parse_i64(key->fallback, INT64_MIN, INT64_MAX, &number) == 0 ? number : 0;
}
