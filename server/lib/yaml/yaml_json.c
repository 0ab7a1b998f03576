/* See yaml_json.h. It reads libyaml's events instead of its documents, so that a hostile text costs little. */
#include "yaml_json.h"

#include "proto/core/cleanup.h"
#include "proto/core/text_line.h"

#include <stdcountof.h>
#include <stdlib.h>
#include <string.h>
#include <strings.h>
#include <yaml.h>

#define LETTERS "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ"
#define DIGITS "0123456789"

enum { FILE_DEPTH_MAX = 32, FILE_SCALAR_BYTES_MAX = 64 << 10, USER_DEPTH_MAX = 64, USER_EVENTS_MAX = 300000 };

static bool is_null(const char *text)
{
    return *text == '\0' || str_eq(text, "~") || str_eq(text, "null") || str_eq(text, "Null") || str_eq(text, "NULL");
}

json_t *yaml_text(const json_t *value)
{
    switch (value != NULL ? json_typeof(value) : JSON_NULL) {
    case JSON_STRING:
        return json_string(json_string_value(value));
    case JSON_NULL:
        return json_string("");
    case JSON_TRUE:
        return json_string("true");
    case JSON_FALSE:
        return json_string("false");
    case JSON_INTEGER:
        return json_sprintf("%" JSON_INTEGER_FORMAT, json_integer_value(value));
    default:
        return NULL;
    }
}

/* ---- reading: a function that returns NULL has set the reader's error ---- */

struct reader {
    const char *text;
    size_t length;
    struct yaml_limits limits;
    size_t depth_max, scalar_bytes_max;
    bool has_types, refuses_repeated_keys;
    bool is_lenient; /* a stored file cannot be corrected: ignore what follows its value, and keep a wrong "<<" */

    yaml_parser_t parser;
    size_t events, bytes; /* so far, including those that aliases repeat */
    size_t depth, deepest;
    json_t *anchors; /* by name: [value, its events, its bytes, its levels] */
    struct error *err;
};

static json_t *refuse(const struct reader *r, const yaml_event_t *event, const char *rule)
{
    error_set(r->err, STATUS_INVALID_ARGUMENT, "line %zu: %s", event->start_mark.line + 1, rule);
    return NULL;
}

/* libyaml gives an offset instead of a line for invalid bytes, and does not say that a character is a tab. */
static void refuse_syntax(const struct reader *r)
{
    const yaml_parser_t *parser = &r->parser;
    const bool by_offset = parser->error == YAML_READER_ERROR;
    size_t line = 0, at = 0;
    for (; at < r->length && (by_offset ? at < parser->problem_offset : line < parser->problem_mark.line); at++) {
        line += r->text[at] == '\n';
    }
    while (at < r->length && r->text[at] == ' ') {
        at++;
    }
    const char *advice = at < r->length && r->text[at] == '\t' ? " (indent with spaces, not tabs)" : "";
    error_set(r->err, STATUS_INVALID_ARGUMENT, "line %zu: %s%s", (by_offset ? line : parser->problem_mark.line) + 1,
              parser->problem != NULL ? parser->problem : "invalid text",
              by_offset ? " (the text must be UTF-8)" : advice);
}

static bool next_event(struct reader *r, yaml_event_t *event)
{
    if (++r->events > r->limits.events) {
        error_set(r->err, STATUS_INVALID_ARGUMENT, "more than %u elements", r->limits.events);
        return false;
    }
    if (!yaml_parser_parse(&r->parser, event)) {
        refuse_syntax(r);
        return false;
    }
    return true;
}

static bool reach_depth(struct reader *r, size_t depth)
{
    if (depth > r->depth_max) {
        error_set(r->err, STATUS_INVALID_ARGUMENT, "nested deeper than %zu levels", r->depth_max);
        return false;
    }
    r->deepest = depth > r->deepest ? depth : r->deepest;
    return true;
}

/* Whether the text is an integer that is written back in the same form. */
static bool is_integer(const char *text, int64_t *value)
{
    const char *digits = text + (*text == '-');
    return (str_eq(text, "0") || (*digits >= '1' && *digits <= '9')) &&
           parse_i64(text, INT64_MIN, INT64_MAX, value) == 0;
}

static json_t *read_scalar(struct reader *r, const yaml_event_t *event)
{
    const char *text = (const char *)event->data.scalar.value;
    const size_t length = event->data.scalar.length;
    const bool is_plain = event->data.scalar.style == YAML_PLAIN_SCALAR_STYLE;
    int64_t number = 0;
    covey_assert(text != NULL);
    r->bytes += length;
    if (length > r->scalar_bytes_max) {
        return refuse(r, event, "a string is too long");
    }
    if (strlen(text) != length) {
        return refuse(r, event, "text with a NUL byte");
    }
    if (is_plain && is_null(text)) {
        return json_null();
    }
    if (is_plain && r->has_types && (str_eq(text, "true") || str_eq(text, "false"))) {
        return json_boolean(*text == 't');
    }
    if (is_plain && r->has_types && is_integer(text, &number)) {
        return json_integer(number);
    }
    json_t *string = json_stringn(text, length);
    return string != NULL ? string : refuse(r, event, "invalid text");
}

static json_t *read_value(struct reader *r, const yaml_event_t *event);

static json_t *read_list(struct reader *r)
{
    json_auto_t *list = json_array();
    for (;;) {
        AUTO(yaml_event_delete) yaml_event_t event = {0};
        if (!next_event(r, &event)) {
            return NULL;
        }
        if (event.type == YAML_SEQUENCE_END_EVENT) {
            return json_incref(list);
        }
        if (json_array_append_new(list, read_value(r, &event)) != 0) {
            return NULL;
        }
    }
}

/* Adds the missing keys from the value of "<<", which is a map or a list of maps. */
static bool merge_keys(json_t *merged, json_t *value)
{
    for (size_t i = 0; i < json_array_size(value); i++) {
        if (json_object_update_missing(merged, json_array_get(value, i)) != 0) {
            return false;
        }
    }
    return json_is_array(value) || json_object_update_missing(merged, value) == 0;
}

/* A key is a string as it was written, whatever type it would have as a value. */
static json_t *read_key(struct reader *r, const yaml_event_t *event)
{
    const char *text = event->type == YAML_SCALAR_EVENT ? (const char *)event->data.scalar.value : NULL;
    if (text != NULL && strlen(text) != event->data.scalar.length) {
        return refuse(r, event, "key with a NUL byte");
    }
    json_auto_t *value = read_value(r, event);
    if (value == NULL) {
        return NULL;
    }
    json_t *key = text != NULL ? json_string(text) : yaml_text(value);
    return key != NULL ? key : refuse(r, event, "a key must be a scalar");
}

static bool read_pair(struct reader *r, const yaml_event_t *first, json_t *map, json_t *merged)
{
    AUTO(yaml_event_delete) yaml_event_t second = {0};
    json_auto_t *key = read_key(r, first);
    json_auto_t *value = key != NULL && next_event(r, &second) ? read_value(r, &second) : NULL;
    if (value == NULL) {
        return false;
    }
    const char *name = json_string_value(key);
    if (r->limits.aliases && str_eq(name, "<<") && first->type == YAML_SCALAR_EVENT &&
        first->data.scalar.style == YAML_PLAIN_SCALAR_STYLE) {
        if (merge_keys(merged, value)) {
            return true;
        }
        if (!r->is_lenient) {
            refuse(r, &second, "map merge requires map or sequence of maps as the value");
            return false;
        }
    }
    if (r->refuses_repeated_keys && json_object_get(map, name) != NULL) {
        error_set(r->err, STATUS_INVALID_ARGUMENT, "unmarshal errors: line %zu: key \"%s\" already set in map",
                  first->start_mark.line + 1, name);
        return false;
    }
    json_object_set(map, name, value);
    return true;
}

static json_t *read_map(struct reader *r)
{
    json_auto_t *map = json_object();
    json_auto_t *merged = json_object();
    for (;;) {
        AUTO(yaml_event_delete) yaml_event_t event = {0};
        if (!next_event(r, &event)) {
            return NULL;
        }
        if (event.type == YAML_MAPPING_END_EVENT) {
            json_object_update_missing(map, merged); /* The map's own keys win, wherever they stand. */
            return json_incref(map);
        }
        if (!read_pair(r, &event, map, merged)) {
            return NULL;
        }
    }
}

static json_t *read_alias(struct reader *r, const yaml_event_t *event)
{
    if (!r->limits.aliases) {
        return refuse(r, event, "aliases are not allowed");
    }
    const char *name = (const char *)event->data.alias.anchor;
    const json_t *anchor = json_object_get(r->anchors, name);
    if (anchor == NULL) {
        error_set(r->err, STATUS_INVALID_ARGUMENT, "line %zu: unknown anchor \"%.64s\"", event->start_mark.line + 1,
                  name);
        return NULL;
    }
    r->events += (size_t)json_integer_value(json_array_get(anchor, 1));
    r->bytes += (size_t)json_integer_value(json_array_get(anchor, 2));
    if (r->events > r->limits.events || r->bytes > r->limits.bytes) {
        error_set(r->err, STATUS_INVALID_ARGUMENT, "more than %zu %s with its aliases expanded",
                  r->bytes > r->limits.bytes ? r->limits.bytes : r->limits.events,
                  r->bytes > r->limits.bytes ? "bytes" : "elements");
        return NULL;
    }
    /* A copy, because callers change what they have read. */
    return reach_depth(r, r->depth + (size_t)json_integer_value(json_array_get(anchor, 3)))
               ? json_deep_copy(json_array_get(anchor, 0))
               : NULL;
}

static json_t *read_collection(struct reader *r, const yaml_event_t *event)
{
    if (!reach_depth(r, ++r->depth)) {
        return NULL;
    }
    json_t *value = event->type == YAML_SEQUENCE_START_EVENT ? read_list(r) : read_map(r);
    r->depth--;
    return value;
}

static json_t *read_value(struct reader *r, const yaml_event_t *event)
{
    if (event->type == YAML_ALIAS_EVENT) {
        return read_alias(r, event);
    }
    const size_t events = r->events, bytes = r->bytes, deepest = r->deepest;
    r->deepest = r->depth;
    json_t *value = event->type == YAML_SCALAR_EVENT ? read_scalar(r, event) : read_collection(r, event);
    const yaml_char_t *anchor = event->type == YAML_SCALAR_EVENT           ? event->data.scalar.anchor
                                : event->type == YAML_SEQUENCE_START_EVENT ? event->data.sequence_start.anchor
                                                                           : event->data.mapping_start.anchor;
    if (value != NULL && anchor != NULL && r->limits.aliases) {
        json_object_set_new(r->anchors, (const char *)anchor,
                            json_pack("[O, I, I, I]", value, (json_int_t)(r->events - events),
                                      (json_int_t)(r->bytes - bytes), (json_int_t)(r->deepest - r->depth)));
    }
    r->deepest = deepest > r->deepest ? deepest : r->deepest;
    return value;
}

static bool read_events(struct reader *r, json_t **out)
{
    while (*out == NULL || !r->is_lenient) {
        AUTO(yaml_event_delete) yaml_event_t event = {0};
        if (!next_event(r, &event)) {
            return false;
        }
        if (event.type == YAML_DOCUMENT_END_EVENT || event.type == YAML_STREAM_END_EVENT) {
            return true;
        }
        if (event.type != YAML_STREAM_START_EVENT && event.type != YAML_DOCUMENT_START_EVENT &&
            (*out = read_value(r, &event)) == NULL) {
            return false;
        }
    }
    return true;
}

/* *out is NULL if the text has no document. */
static bool read_document(struct reader *r, json_t **out)
{
    json_auto_t *value = NULL;
    if (!yaml_parser_initialize(&r->parser)) {
        core_oom();
    }
    yaml_parser_set_input_string(&r->parser, (const unsigned char *)r->text, r->length);
    r->anchors = json_object();
    const bool is_valid = read_events(r, &value);
    json_decref(r->anchors);
    yaml_parser_delete(&r->parser);
    *out = is_valid ? json_incref(value) : NULL;
    return is_valid;
}

int yaml_read(const char *yaml, size_t len, const struct yaml_limits *limits, json_t **out, struct error *err)
{
    struct reader r = {yaml, len, *limits, FILE_DEPTH_MAX, FILE_SCALAR_BYTES_MAX, .is_lenient = true, .err = err};
    *out = NULL;
    if (len > limits->bytes) {
        return error_set(err, STATUS_INVALID_ARGUMENT, "%s is larger than %zu bytes", limits->what, limits->bytes);
    }
    return read_document(&r, out) ? STATUS_OK : error_prefix(err, "Could not parse %s", limits->what);
}

json_t *yaml_parse(const char *yaml, size_t len, bool strict, struct error *err)
{
    struct reader r = {.text = yaml,
                       .length = len,
                       .limits = {.bytes = SIZE_MAX, .events = USER_EVENTS_MAX, .aliases = true},
                       .depth_max = USER_DEPTH_MAX,
                       .scalar_bytes_max = SIZE_MAX,
                       .has_types = true,
                       .refuses_repeated_keys = strict,
                       .err = err};
    json_t *value = NULL;
    if (!read_document(&r, &value)) {
        error_prefix(err, "yaml");
        return NULL;
    }
    return value != NULL ? value : json_null();
}

/* ---- writing ---- */

struct writer {
    yaml_emitter_t emitter;
    yaml_scalar_style_t (*style_of)(const char *text);
};

/* Words that some reader of YAML 1.1 would take for a boolean. */
static bool looks_like_bool(const char *text)
{
    static const char *const words[] = {"true", "false", "yes", "no", "on", "off", "y", "n"};
    for (size_t i = 0; i < countof(words); i++) {
        if (strcasecmp(text, words[i]) == 0) {
            return true;
        }
    }
    return false;
}

/* Text that some reader of YAML 1.1 would take for a number: decimal, 0x…, 1_000, or base 60 (12:30). */
static bool looks_like_number(const char *text)
{
    if (strchr(DIGITS "+-.", *text) == NULL) {
        return false;
    }
    char *end = NULL;
    (void)strtod(text, &end);
    const char *digits = text + (*text == '-' || *text == '+');
    const size_t plain = strspn(digits, DIGITS "_");
    const char *base_digits = str_prefix(digits, "0b") ? "01_" : str_prefix(digits, "0o") ? "01234567_" : NULL;
    if (*end == '\0' || digits[plain] == '\0' ||
        (base_digits != NULL && digits[2 + strspn(digits + 2, base_digits)] == '\0')) {
        return true;
    }
    bool sixty = plain > 0;
    const char *at = digits + plain;
    while (sixty && *at == ':') {
        const size_t len = strspn(at + 1, DIGITS);
        sixty = len == 1 || (len == 2 && at[1] < '6');
        at += len + 1;
    }
    return sixty && (*at == '\0' || (*at == '.' && strspn(at + 1, DIGITS "_") == strlen(at + 1)));
}

static yaml_scalar_style_t style_for_users(const char *text)
{
    for (const char *at = text; *at != '\0'; at++) {
        if (*at != '\n' && *at != '\t' && text_control_length(at) > 0) {
            return YAML_DOUBLE_QUOTED_SCALAR_STYLE; /* only this style has escapes */
        }
    }
    if (strchr(text, '\n') != NULL) {
        return YAML_LITERAL_SCALAR_STYLE;
    }
    return is_null(text) || looks_like_bool(text) || looks_like_number(text) || str_eq(text, "<<") || str_eq(text, "=")
               ? YAML_DOUBLE_QUOTED_SCALAR_STYLE
               : YAML_PLAIN_SCALAR_STYLE;
}

static yaml_scalar_style_t style_for_programs(const char *text)
{
    if (strspn(text, LETTERS "/") > 0 && text[strspn(text, LETTERS DIGITS "_-./")] == '\0' && !looks_like_bool(text) &&
        strcasecmp(text, "null") != 0) {
        return YAML_PLAIN_SCALAR_STYLE;
    }
    return strchr(text, '\n') != NULL ? YAML_LITERAL_SCALAR_STYLE : YAML_DOUBLE_QUOTED_SCALAR_STYLE;
}

static int append_bytes(void *ud, unsigned char *bytes, size_t size)
{
    buf_add(ud, bytes, size);
    return 1;
}

static bool emit_event(struct writer *w, yaml_event_t *event, int is_initialized)
{
    return is_initialized && yaml_emitter_emit(&w->emitter, event);
}

static bool emit_scalar(struct writer *w, const char *text, yaml_scalar_style_t style)
{
    yaml_event_t event;
    return emit_event(
        w, &event,
        yaml_scalar_event_initialize(&event, NULL, NULL, (const yaml_char_t *)text, (int)strlen(text), 1, 1, style));
}

static bool emit_value(struct writer *w, const json_t *value)
{
    yaml_event_t event;
    if (json_is_object(value)) {
        bool ok =
            emit_event(w, &event, yaml_mapping_start_event_initialize(&event, NULL, NULL, 1, YAML_BLOCK_MAPPING_STYLE));
        const char *key = NULL;
        json_t *item = NULL;
        json_object_foreach((json_t *)value, key, item)
        {
            ok = ok && emit_scalar(w, key, w->style_of(key)) && emit_value(w, item);
        }
        return ok && emit_event(w, &event, yaml_mapping_end_event_initialize(&event));
    }
    if (json_is_array(value)) {
        bool ok = emit_event(w, &event,
                             yaml_sequence_start_event_initialize(&event, NULL, NULL, 1, YAML_BLOCK_SEQUENCE_STYLE));
        for (size_t i = 0; ok && i < json_array_size(value); i++) {
            ok = emit_value(w, json_array_get(value, i));
        }
        return ok && emit_event(w, &event, yaml_sequence_end_event_initialize(&event));
    }
    if (json_is_string(value)) {
        return emit_scalar(w, json_string_value(value), w->style_of(json_string_value(value)));
    }
    json_auto_t *text = json_is_real(value) ? json_sprintf("%.17g", json_real_value(value)) : yaml_text(value);
    return emit_scalar(w, json_string_length(text) > 0 ? json_string_value(text) : "null", YAML_PLAIN_SCALAR_STYLE);
}

/* Fails only for a string that is not UTF-8. */
static bool emit_document(struct writer *w, const json_t *value, struct buf *out)
{
    yaml_event_t event;
    if (!yaml_emitter_initialize(&w->emitter)) {
        core_oom();
    }
    yaml_emitter_set_output(&w->emitter, append_bytes, out);
    yaml_emitter_set_unicode(&w->emitter, 1);
    yaml_emitter_set_width(&w->emitter, -1);
    const bool ok = emit_event(w, &event, yaml_stream_start_event_initialize(&event, YAML_UTF8_ENCODING)) &&
                    emit_event(w, &event, yaml_document_start_event_initialize(&event, NULL, NULL, NULL, 1)) &&
                    emit_value(w, value) && emit_event(w, &event, yaml_document_end_event_initialize(&event, 1)) &&
                    emit_event(w, &event, yaml_stream_end_event_initialize(&event));
    yaml_emitter_delete(&w->emitter);
    return ok;
}

void yaml_write(const json_t *value, struct buf *out)
{
    const bool is_written = emit_document(&(struct writer){.style_of = style_for_users}, value, out);
    covey_assert(is_written);
}

int yaml_write_file(const json_t *value, const char *what, size_t bytes_max, struct buf *out, struct error *err)
{
    if (!emit_document(&(struct writer){.style_of = style_for_programs}, value, out)) {
        return error_set(err, STATUS_INTERNAL, "Failed to write %s", what);
    }
    if (out->len > bytes_max) {
        return error_set(err, STATUS_INVALID_ARGUMENT, "%s would be larger than %zu bytes", what, bytes_max);
    }
    return STATUS_OK;
}
