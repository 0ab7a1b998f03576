/* See yaml_text.h. It uses libyaml's events and enforces limits, so that a hostile text costs little. */
#include "yaml_text.h"
#include <string.h>
#include <strings.h>
#include <yaml.h>

struct reader {
    yaml_parser_t parser;
    const struct yaml_limits *limits;
    unsigned events, depth;
    size_t bytes;    /* of all scalars, including those that aliases repeat */
    json_t *anchors; /* by name: [value, its events, its bytes] */
};

static int next_event(struct reader *r, yaml_event_t *event, struct error *err)
{
    if (++r->events > r->limits->events) {
        return error_set(err, STATUS_INVALID_ARGUMENT, "%s has more than %u elements", r->limits->what,
                         r->limits->events);
    }
    if (!yaml_parser_parse(&r->parser, event)) {
        return error_set(err, STATUS_INVALID_ARGUMENT, "Could not parse %s: line %zu: %.200s", r->limits->what,
                         r->parser.problem_mark.line + 1, r->parser.problem ? r->parser.problem : "not YAML");
    }
    return STATUS_OK;
}

static json_t *read_scalar(const struct reader *r, const yaml_event_t *event, struct error *err)
{
    const char *text = (const char *)event->data.scalar.value;
    size_t len = event->data.scalar.length;
    if (len > YAML_SCALAR_BYTES_MAX || !utf8_valid(text, len)) {
        error_set(err, STATUS_INVALID_ARGUMENT, "Could not parse %s: a string is too long or not UTF-8",
                  r->limits->what);
        return NULL;
    }
    bool plain = event->data.scalar.style == YAML_PLAIN_SCALAR_STYLE;
    bool none = plain &&
                (len == 0 || str_eq(text, "null") || str_eq(text, "Null") || str_eq(text, "NULL") || str_eq(text, "~"));
    return none ? json_null() : json_stringn(text, len);
}

static json_t *read_value(struct reader *r, const yaml_event_t *event, struct error *err);

/* Reads the next value, or sets *end if the list or map ends instead. */
static json_t *read_next(struct reader *r, yaml_event_type_t closing, bool *end, struct error *err)
{
    yaml_event_t event = {0};
    if (next_event(r, &event, err) != STATUS_OK) {
        return NULL;
    }
    *end = event.type == closing;
    json_t *value = *end ? NULL : read_value(r, &event, err);
    yaml_event_delete(&event);
    return value;
}

static json_t *read_list(struct reader *r, struct error *err)
{
    json_t *list = json_array();
    bool end = false;
    while (!end) {
        json_t *item = read_next(r, YAML_SEQUENCE_END_EVENT, &end, err);
        if (item) {
            json_array_append_new(list, item);
        } else if (!end) {
            json_decref(list);
            return NULL;
        }
    }
    return list;
}

static json_t *read_map(struct reader *r, struct error *err)
{
    json_t *map = json_object();
    bool end = false;
    for (;;) {
        json_t *key = read_next(r, YAML_MAPPING_END_EVENT, &end, err);
        if (end) {
            return map;
        }
        const char *name = json_is_null(key) ? "" : json_string_value(key);
        if (key && !name) {
            error_set(err, STATUS_INVALID_ARGUMENT, "Could not parse %s: a key is not a string", r->limits->what);
        }
        json_t *value = name ? read_next(r, YAML_NO_EVENT, &end, err) : NULL;
        if (r->limits->aliases && str_eq(name, "<<") && json_is_object(value)) {
            json_object_update_missing(map, value);
            json_decref(value);
        } else if (value) {
            json_object_set_new(map, name, value);
        }
        json_decref(key);
        if (!value) {
            json_decref(map);
            return NULL;
        }
    }
}

static json_t *read_alias(struct reader *r, const char *name, struct error *err)
{
    const json_t *anchor = json_object_get(r->anchors, name);
    if (anchor == NULL) {
        error_set(err, STATUS_INVALID_ARGUMENT, "Could not parse %s: unknown anchor \"%.64s\"", r->limits->what, name);
        return NULL;
    }
    r->events += (unsigned)json_integer_value(json_array_get(anchor, 1));
    r->bytes += (size_t)json_integer_value(json_array_get(anchor, 2));
    if (r->events > r->limits->events || r->bytes > r->limits->bytes) {
        error_set(err, STATUS_INVALID_ARGUMENT, "%s has more than %u elements or %zu bytes with its aliases expanded",
                  r->limits->what, r->limits->events, r->limits->bytes);
        return NULL;
    }
    return json_incref(json_array_get(anchor, 0));
}

static json_t *read_node(struct reader *r, const yaml_event_t *event, struct error *err)
{
    if (event->type == YAML_SCALAR_EVENT) {
        r->bytes += event->data.scalar.length;
        return read_scalar(r, event, err);
    }
    if (event->type != YAML_SEQUENCE_START_EVENT && event->type != YAML_MAPPING_START_EVENT) {
        error_set(err, STATUS_INVALID_ARGUMENT, "Could not parse %s: aliases are not allowed", r->limits->what);
        return NULL;
    }
    if (r->depth >= YAML_DEPTH_MAX) {
        error_set(err, STATUS_INVALID_ARGUMENT, "%s is nested deeper than %d levels", r->limits->what, YAML_DEPTH_MAX);
        return NULL;
    }
    r->depth++;
    json_t *value = event->type == YAML_SEQUENCE_START_EVENT ? read_list(r, err) : read_map(r, err);
    r->depth--;
    return value;
}

static json_t *read_value(struct reader *r, const yaml_event_t *event, struct error *err)
{
    if (event->type == YAML_ALIAS_EVENT && r->limits->aliases) {
        return read_alias(r, (const char *)event->data.alias.anchor, err);
    }
    const unsigned events = r->events;
    const size_t bytes = r->bytes;
    json_t *value = read_node(r, event, err);
    if (value == NULL || !r->limits->aliases) {
        return value;
    }
    const yaml_char_t *anchor = event->type == YAML_SCALAR_EVENT           ? event->data.scalar.anchor
                                : event->type == YAML_SEQUENCE_START_EVENT ? event->data.sequence_start.anchor
                                                                           : event->data.mapping_start.anchor;
    if (anchor != NULL) {
        json_object_set_new(
            r->anchors, (const char *)anchor,
            json_pack("[O, I, I]", value, (json_int_t)(r->events - events), (json_int_t)(r->bytes - bytes)));
    }
    return value;
}

/* Returns the first document, or NULL without an error if there is none. */
static json_t *read_document(struct reader *r, struct error *err)
{
    for (;;) {
        yaml_event_t event = {0};
        if (next_event(r, &event, err) != STATUS_OK) {
            return NULL;
        }
        yaml_event_type_t type = event.type;
        bool before = type == YAML_STREAM_START_EVENT || type == YAML_DOCUMENT_START_EVENT;
        json_t *value = before || type == YAML_STREAM_END_EVENT ? NULL : read_value(r, &event, err);
        yaml_event_delete(&event);
        if (!before) {
            return value;
        }
    }
}

json_t *yaml_text(const json_t *value)
{
    switch (value ? json_typeof(value) : JSON_NULL) {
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

int yaml_read(const char *yaml, size_t len, const struct yaml_limits *limits, json_t **out, struct error *err)
{
    struct reader r = {.limits = limits};
    struct error why = ERROR_INIT;
    *out = NULL;
    if (len > limits->bytes) {
        return error_set(err, STATUS_INVALID_ARGUMENT, "%s is larger than %zu bytes", limits->what, limits->bytes);
    }
    if (!yaml_parser_initialize(&r.parser)) {
        core_oom();
    }
    yaml_parser_set_input_string(&r.parser, (const unsigned char *)yaml, len);
    r.anchors = json_object();
    *out = read_document(&r, &why);
    json_decref(r.anchors);
    yaml_parser_delete(&r.parser);
    if (why.code != STATUS_OK) {
        *err = why;
    }
    return (int)why.code;
}

/* ---- writing ---- */

static int write_bytes(void *ud, unsigned char *bytes, size_t size)
{
    buf_add(ud, bytes, size);
    return 1;
}

static bool emit_event(yaml_emitter_t *emitter, yaml_event_t *event, int made)
{
    return made && yaml_emitter_emit(emitter, event);
}

/* Whether every YAML parser reads the unquoted text as a string, and not as a number, date, boolean or null. */
static bool is_plain(const char *text)
{
    static const char *const others[] = {"true", "false", "yes", "no", "on", "off", "null", "y", "n"};
    bool plain = (*text >= 'a' && *text <= 'z') || (*text >= 'A' && *text <= 'Z') || *text == '/';
    for (const char *c = text; plain && *c; c++) {
        plain = (*c >= 'a' && *c <= 'z') || (*c >= 'A' && *c <= 'Z') || (*c >= '0' && *c <= '9') || strchr("_-./", *c);
    }
    for (size_t i = 0; plain && i < sizeof others / sizeof *others; i++) {
        plain = strcasecmp(text, others[i]) != 0;
    }
    return plain;
}

/* `text` is a string, and must not be read back as another type. */
static bool emit_scalar(yaml_emitter_t *emitter, const char *text, bool is_text)
{
    yaml_event_t event;
    yaml_scalar_style_t style = !is_text || is_plain(text) ? YAML_PLAIN_SCALAR_STYLE
                                : strchr(text, '\n')       ? YAML_LITERAL_SCALAR_STYLE
                                                           : YAML_DOUBLE_QUOTED_SCALAR_STYLE;
    return emit_event(emitter, &event,
                      yaml_scalar_event_initialize(&event, NULL, NULL, (const yaml_char_t *)text, (int)strlen(text),
                                                   style == YAML_PLAIN_SCALAR_STYLE, is_text, style));
}

static bool emit_value(yaml_emitter_t *emitter, const json_t *value)
{
    yaml_event_t event;
    const char *key;
    json_t *item;
    size_t i;
    if (json_is_object(value)) {
        bool ok = emit_event(emitter, &event,
                             yaml_mapping_start_event_initialize(&event, NULL, NULL, 1, YAML_BLOCK_MAPPING_STYLE));
        json_object_foreach((json_t *)(uintptr_t)value, key, item)
        {
            ok = ok && emit_scalar(emitter, key, true) && emit_value(emitter, item);
        }
        return ok && emit_event(emitter, &event, yaml_mapping_end_event_initialize(&event));
    }
    if (json_is_array(value)) {
        bool ok = emit_event(emitter, &event,
                             yaml_sequence_start_event_initialize(&event, NULL, NULL, 1, YAML_BLOCK_SEQUENCE_STYLE));
        json_array_foreach(value, i, item)
        {
            ok = ok && emit_value(emitter, item);
        }
        return ok && emit_event(emitter, &event, yaml_sequence_end_event_initialize(&event));
    }
    json_t *text = yaml_text(value);
    bool ok = text && emit_scalar(emitter, json_string_value(text), json_is_string(value));
    json_decref(text);
    return ok;
}

int yaml_write(const json_t *value, const char *what, size_t bytes_max, struct buf *yaml, struct error *err)
{
    yaml_emitter_t emitter;
    yaml_event_t event;
    if (!yaml_emitter_initialize(&emitter)) {
        core_oom();
    }
    yaml_emitter_set_output(&emitter, write_bytes, yaml);
    yaml_emitter_set_unicode(&emitter, 1);
    yaml_emitter_set_width(&emitter, -1);
    bool ok = emit_event(&emitter, &event, yaml_stream_start_event_initialize(&event, YAML_UTF8_ENCODING)) &&
              emit_event(&emitter, &event, yaml_document_start_event_initialize(&event, NULL, NULL, NULL, 1)) &&
              emit_value(&emitter, value) &&
              emit_event(&emitter, &event, yaml_document_end_event_initialize(&event, 1)) &&
              emit_event(&emitter, &event, yaml_stream_end_event_initialize(&event));
    yaml_emitter_delete(&emitter);
    if (!ok) {
        return error_set(err, STATUS_INTERNAL, "Failed to write %s", what);
    }
    if (yaml->len > bytes_max) {
        return error_set(err, STATUS_INVALID_ARGUMENT, "%s would be larger than %zu bytes", what, bytes_max);
    }
    return STATUS_OK;
}
