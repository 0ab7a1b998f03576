/* See ovsdb_values.h. */
#include "ovsdb_values.h"

#include "proto/core/core.h"

#include <stdlib.h>
#include <string.h>

/* jansson returns NULL for a text that is not UTF-8, which the callers must have refused. */
static json_t *built(json_t *value)
{
    covey_assert(value != NULL);
    return value;
}

/* The second element of [tag, CONTENT], or NULL for any other value. */
static json_t *content_of(const json_t *value, const char *tag)
{
    const bool tagged = json_array_size(value) == 2 && str_eq(json_string_value(json_array_get(value, 0)), tag);
    return tagged ? json_array_get(value, 1) : NULL;
}

/* ---- values ---- */

json_t *ovsdb_uuid(const char *uuid)
{
    return built(json_pack("[ss]", "uuid", uuid));
}

json_t *ovsdb_named_uuid(const char *name)
{
    return built(json_pack("[ss]", "named-uuid", name));
}

json_t *ovsdb_set(void)
{
    return built(json_pack("[s[]]", "set"));
}

void ovsdb_set_add(json_t *set, json_t *atom)
{
    const int result = json_array_append_new(content_of(set, "set"), atom);
    covey_assert(result == 0);
}

json_t *ovsdb_map(void)
{
    return built(json_pack("[s[]]", "map"));
}

void ovsdb_map_add(json_t *map, const char *key, const char *value)
{
    const int result = json_array_append_new(content_of(map, "map"), json_pack("[ss]", key, value));
    covey_assert(result == 0);
}

/* ---- operations ---- */

json_t *ovsdb_where(const char *column, json_t *value)
{
    return built(json_pack("[[sso]]", column, "==", value));
}

json_t *ovsdb_where_includes(const char *column, json_t *value)
{
    return built(json_pack("[[sso]]", column, "includes", value));
}

static json_t *operation_on(const char *name, const char *table, json_t *where)
{
    return built(json_pack("{s:s, s:s, s:o}", "op", name, "table", table, "where", where ? where : json_array()));
}

static json_t *with(json_t *operation, const char *key, json_t *value)
{
    const int result = json_object_set_new(operation, key, value);
    covey_assert(result == 0);
    return operation;
}

static json_t *split_columns(const char *text)
{
    json_t *columns = json_array();
    for (text += strspn(text, " "); *text != '\0'; text += strspn(text, " ")) {
        const size_t length = strcspn(text, " ");
        json_array_append_new(columns, json_stringn(text, length));
        text += length;
    }
    return columns;
}

json_t *ovsdb_select(const char *table, json_t *where, const char *columns)
{
    json_t *operation = operation_on("select", table, where);
    return columns != NULL ? with(operation, "columns", split_columns(columns)) : operation;
}

json_t *ovsdb_insert(const char *table, const char *uuid_name, json_t *row)
{
    return built(
        json_pack("{s:s, s:s, s:s*, s:o}", "op", "insert", "table", table, "uuid-name", uuid_name, "row", row));
}

json_t *ovsdb_update(const char *table, json_t *where, json_t *row)
{
    return with(operation_on("update", table, where), "row", row);
}

json_t *ovsdb_mutate(const char *table, json_t *where, const char *column, const char *mutator, json_t *value)
{
    return with(operation_on("mutate", table, where), "mutations", json_pack("[[sso]]", column, mutator, value));
}

json_t *ovsdb_delete(const char *table, json_t *where)
{
    return operation_on("delete", table, where);
}

json_t *ovsdb_wait(const char *table, json_t *where, const char *columns, json_t *rows, int timeout_ms)
{
    json_t *operation = with(operation_on("wait", table, where), "columns", split_columns(columns));
    with(operation, "until", json_string("=="));
    with(operation, "timeout", json_integer(timeout_ms));
    return with(operation, "rows", rows);
}

/* ---- results ---- */

json_t *ovsdb_rows(const json_t *results, size_t index)
{
    json_t *rows = json_object_get(json_array_get(results, index), "rows");
    return json_is_array(rows) ? rows : NULL;
}

const char *ovsdb_uuid_text(const json_t *value)
{
    return json_string_value(content_of(value, "uuid"));
}

static bool is_atom(const json_t *value)
{
    return json_is_string(value) || json_is_number(value) || json_is_boolean(value) ||
           json_is_string(content_of(value, "uuid")) || json_is_string(content_of(value, "named-uuid"));
}

size_t ovsdb_set_size(const json_t *value)
{
    return is_atom(value) ? 1 : json_array_size(content_of(value, "set"));
}

json_t *ovsdb_set_get(const json_t *value, size_t index)
{
    if (is_atom(value)) {
        return index == 0 ? (json_t *)value : NULL;
    }
    return json_array_get(content_of(value, "set"), index);
}

const char *ovsdb_row_text(const json_t *row, const char *column)
{
    const json_t *atom = ovsdb_set_get(json_object_get(row, column), 0);
    return json_is_string(atom) ? json_string_value(atom) : ovsdb_uuid_text(atom);
}

size_t ovsdb_map_size(const json_t *value)
{
    return json_array_size(content_of(value, "map"));
}

const char *ovsdb_map_get(const json_t *value, const char *key)
{
    const json_t *pairs = content_of(value, "map");
    for (size_t i = 0; i < json_array_size(pairs); i++) {
        const json_t *pair = json_array_get(pairs, i);
        const char *name = json_string_value(json_array_get(pair, 0));
        if (name != NULL && strcmp(name, key) == 0) {
            return json_string_value(json_array_get(pair, 1));
        }
    }
    return NULL;
}

/* An element of a set, or a pair of a map. */
static const json_t *element_of(const json_t *value, size_t index)
{
    const json_t *pairs = content_of(value, "map");
    return pairs != NULL ? json_array_get(pairs, index) : ovsdb_set_get(value, index);
}

/* An object whose keys are the elements as text, which serves as a hash set. */
static json_t *index_elements(const json_t *value, size_t count)
{
    json_t *index = json_object();
    for (size_t i = 0; i < count; i++) {
        char *text = json_dumps(element_of(value, i), JSON_COMPACT | JSON_ENCODE_ANY);
        if (text == NULL) {
            core_oom();
        }
        json_object_set_new_nocheck(index, text, json_null());
        free(text);
    }
    return index;
}

bool ovsdb_equal(const json_t *a, const json_t *b)
{
    const size_t count = ovsdb_set_size(a) + ovsdb_map_size(a);
    if (count != ovsdb_set_size(b) + ovsdb_map_size(b)) {
        return false;
    }
    if (count <= 1 || json_equal(a, b)) {
        return count != 1 || json_equal(element_of(a, 0), element_of(b, 0));
    }
    json_t *left = index_elements(a, count);
    json_t *right = index_elements(b, count);
    const bool equal = json_equal(left, right) != 0;
    json_decref(left);
    json_decref(right);
    return equal;
}
