/* Extracts the known keys from a document that yaml_json.h has read. Numbers and booleans are parsed from their text,
 * because authors of images may or may not quote them. */
#include "metadata.h"
#include "server/lib/yaml/yaml_json.h"
#include <stdlib.h>
#include <string.h>
#include <strings.h>

/* ---- the known keys ---- */

/* A missing value counts as an empty map. So does an empty list, because some languages do not distinguish the two. */
static int check_map(const json_t *value, const char *what, size_t max, struct error *err)
{
    const bool empty_list = json_is_array(value) && json_array_size(value) == 0;
    if (value && !json_is_null(value) && !json_is_object(value) && !empty_list) {
        return error_set(err, STATUS_INVALID_ARGUMENT, "Could not parse metadata.yaml: %.200s is not a map", what);
    }
    if (json_object_size(value) > max) {
        return error_set(err, STATUS_INVALID_ARGUMENT, "metadata.yaml has more than %zu %.200s", max, what);
    }
    return STATUS_OK;
}

static int read_strings(json_t *out, const json_t *map, const char *what, struct error *err)
{
    const char *key;
    json_t *value, *texts = json_object();
    json_object_set_new(out, "properties", texts);
    int status = check_map(map, what, METADATA_PROPERTIES_MAX, err);
    if (status != STATUS_OK) {
        return status;
    }
    json_object_foreach((json_t *)(uintptr_t)map, key, value)
    {
        json_t *text = yaml_text(value);
        if (!text) {
            return error_set(err, STATUS_INVALID_ARGUMENT,
                             "Could not parse metadata.yaml: \"%.64s\" of %.200s is not a string", key, what);
        }
        json_object_set_new(texts, key, text);
    }
    return STATUS_OK;
}

#define DATE_MAX INT64_C(253402300799) /* the end of year 9999 */

/* Accepts every YAML form of a number: 1700000000, 1700000000.25, 1.7e+09, 1_700_000_000, 0x6553F100. Fractions are
 * dropped. Dates before 1970 mean "none", because Go writes an unset time as -62135596800. */
static bool parse_seconds(const char *text, int64_t *seconds)
{
    char number[64];
    size_t length = 0;
    for (; *text != '\0' && length + 1 < sizeof number; text++) {
        if (*text != '_') {
            number[length++] = *text;
        }
    }
    number[length] = '\0';
    char *end = NULL;
    const double value = strtod(number, &end);
    if (*text != '\0' || *end != '\0' || !(value >= (double)TIME_YEAR_ONE_S && value <= (double)DATE_MAX)) {
        return false;
    }
    *seconds = value > 0 ? (int64_t)value : 0;
    return true;
}

static int read_date(json_t *out, const json_t *in, const char *key, struct error *err)
{
    const json_t *given = json_object_get(in, key);
    json_t *text = json_is_real(given) ? json_sprintf("%.17g", json_real_value(given)) : yaml_text(given);
    int64_t seconds = 0;
    const bool valid = text != NULL && parse_seconds(json_string_value(text), &seconds);
    int status = STATUS_OK;
    if (!valid) {
        status = error_set(
            err, STATUS_INVALID_ARGUMENT,
            "Could not parse metadata.yaml: %s is not a number of seconds since 1970, as `date +%%s` prints it: "
            "\"%.64s\"",
            key, text != NULL ? json_string_value(text) : "");
    }
    json_decref(text);
    if (status != STATUS_OK) {
        return status;
    }
    json_object_set_new(out, key, json_integer(seconds));
    return STATUS_OK;
}

static int read_triggers(json_t *out, const json_t *when, const char *path, struct error *err)
{
    size_t i;
    json_t *value, *list = json_array();
    json_object_set_new(out, "when", list);
    bool wrong = when && !json_is_null(when) && !json_is_array(when);
    json_array_foreach(when, i, value)
    {
        wrong = wrong || !json_is_string(value);
        json_array_append(list, value);
    }
    return wrong ? error_set(err, STATUS_INVALID_ARGUMENT,
                             "Could not parse metadata.yaml: \"when\" of template \"%.200s\" is not a list of strings",
                             path)
                 : STATUS_OK;
}

/* Whether the path stays within the templates directory. */
static bool is_inside(const char *name)
{
    bool inside = *name != '/';
    for (const char *part = name; inside && *part; part += strspn(part, "/")) {
        size_t length = strcspn(part, "/");
        inside = !(length == 2 && part[0] == '.' && part[1] == '.');
        part += length;
    }
    return inside;
}

/* YAML 1.1 also has "y" and "n". */
static bool parse_flag(const char *text, bool *flag)
{
    *flag = strcasecmp(text, "y") == 0;
    return *flag || *text == '\0' || strcasecmp(text, "n") == 0 || parse_bool(text, flag) == 0;
}

static int read_template(json_t *out, const json_t *in, const char *path, struct error *err)
{
    char *what = xasprintf("template \"%.150s\"", path);
    bool create_only = false;
    json_t *name = yaml_text(json_object_get(in, "template")), *flag = yaml_text(json_object_get(in, "create_only"));
    int status = check_map(in, what, SIZE_MAX, err);
    if (status == STATUS_OK && (!name || !*json_string_value(name))) {
        status =
            error_set(err, STATUS_INVALID_ARGUMENT, "Could not parse metadata.yaml: %s names no template file", what);
    }
    if (status == STATUS_OK && !is_inside(json_string_value(name))) {
        status =
            error_set(err, STATUS_INVALID_ARGUMENT,
                      "Could not parse metadata.yaml: the file of %s is outside the templates directory: \"%.100s\"",
                      what, json_string_value(name));
    }
    if (status == STATUS_OK && (!flag || !parse_flag(json_string_value(flag), &create_only))) {
        status = error_set(err, STATUS_INVALID_ARGUMENT,
                           "Could not parse metadata.yaml: \"create_only\" of %s is neither true nor false", what);
    }
    if (status == STATUS_OK) {
        status = read_triggers(out, json_object_get(in, "when"), path, err);
    }
    if (status == STATUS_OK) {
        json_object_set_new(out, "create_only", json_boolean(create_only));
        json_object_set(out, "template", name);
        status = read_strings(out, json_object_get(in, "properties"), what, err);
    }
    json_decref(name);
    json_decref(flag);
    free(what);
    return status;
}

static int read_templates(json_t *out, const json_t *in, struct error *err)
{
    const char *path;
    json_t *value, *templates = json_object();
    json_object_set_new(out, "templates", templates);
    int status = check_map(in, "templates", METADATA_TEMPLATES_MAX, err);
    if (status != STATUS_OK) {
        return status;
    }
    json_object_foreach((json_t *)(uintptr_t)in, path, value)
    {
        json_t *template = json_object();
        json_object_set_new(templates, path, template);
        if ((status = read_template(template, value, path, err)) != STATUS_OK) {
            return status;
        }
    }
    return STATUS_OK;
}

static int read_architecture(json_t *out, const json_t *in, struct error *err)
{
    json_t *text = yaml_text(json_object_get(in, "architecture"));
    if (!text) {
        return error_set(err, STATUS_INVALID_ARGUMENT, "Could not parse metadata.yaml: architecture is not a string");
    }
    json_object_set_new(out, "architecture", text);
    return STATUS_OK;
}

int metadata_check(const json_t *given, json_t **out, struct error *err)
{
    json_t *made = json_object();
    *out = NULL;
    int status = check_map(given, "it", SIZE_MAX, err);
    if (status == STATUS_OK) {
        status = read_architecture(made, given, err);
    }
    if (status == STATUS_OK) {
        status = read_date(made, given, "creation_date", err);
    }
    if (status == STATUS_OK) {
        status = read_date(made, given, "expiry_date", err);
    }
    if (status == STATUS_OK) {
        status = read_strings(made, json_object_get(given, "properties"), "properties", err);
    }
    if (status == STATUS_OK) {
        status = read_templates(made, json_object_get(given, "templates"), err);
    }
    if (status != STATUS_OK) {
        json_decref(made);
        return status;
    }
    *out = made;
    return STATUS_OK;
}

int metadata_read(const char *yaml, size_t len, json_t **out, struct error *err)
{
    static const struct yaml_limits limits = {"metadata.yaml", METADATA_BYTES_MAX, METADATA_EVENTS_MAX, true};
    json_t *document = NULL;
    *out = NULL;
    int status = yaml_read(yaml, len, &limits, &document, err);
    if (status == STATUS_OK) {
        status = metadata_check(document, out, err);
    }
    json_decref(document);
    return status;
}

int metadata_write(const json_t *metadata, struct buf *yaml, struct error *err)
{
    return yaml_write_file(metadata, "metadata.yaml", METADATA_BYTES_MAX, yaml, err);
}
