/* See child.h. Its input comes from the daemon and is trusted. Memory is freed only by the exit. */
#include "child.h"
#include "output.h"
#include "program.h"
#include <errno.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

enum {
    TYPES_MAX = 128,
    TEXTS_KNOWN = 1 << 13, /* a power of two */
    TEXT_SHARED_MAX = 512,
};

static struct {
    char *bytes;
    size_t size, len, at;
} frame;

/* ---- frames ---- */

static void read_all(void *out, size_t len)
{
    char *at = out;
    while (len > 0) {
        ssize_t part = read(STDIN_FILENO, at, len);
        if (part == 0 || (part < 0 && errno != EINTR)) {
            _exit(1); /* the daemon has closed the socket */
        }
        if (part > 0) {
            at += part;
            len -= (size_t)part;
        }
    }
}

/* Reads the next frame and returns its kind. */
static char read_frame(void)
{
    uint32_t len = 0;
    read_all(&len, sizeof(len));
    if (len > frame.size) {
        free(frame.bytes);
        frame.bytes = malloc(len);
        frame.size = len;
    }
    if (frame.bytes == NULL || len == 0) {
        _exit(1);
    }
    read_all(frame.bytes, len);
    frame.len = len;
    frame.at = 1;
    return frame.bytes[0];
}

static void read_bytes(void *out, size_t len)
{
    if (len > frame.len - frame.at) {
        _exit(1);
    }
    memcpy(out, frame.bytes + frame.at, len);
    frame.at += len;
}

static const char *read_text(void)
{
    const char *text = frame.bytes + frame.at;
    const char *end = memchr(text, '\0', frame.len - frame.at);
    if (end == NULL) {
        _exit(1);
    }
    frame.at += (size_t)(end - text) + 1;
    return text;
}

struct message {
    uint32_t len;
    char bytes[CHILD_FRAME_BYTES_MAX];
} __attribute__((packed));

static void append_bytes(struct message *message, char byte)
{
    message->bytes[message->len++] = byte;
}

/* Truncates the text if it does not fit, or at a null byte. */
static void put_text(struct message *message, const char *text, size_t len)
{
    size_t room = sizeof(message->bytes) - message->len - 64; /* for the fields that follow */
    len = strnlen(text, len < room ? len : room);
    memcpy(message->bytes + message->len, text, len);
    message->len += (uint32_t)len;
    append_bytes(message, '\0');
}

static void send_message(const struct message *message)
{
    if (!write_whole(STDIN_FILENO, message, sizeof(message->len) + message->len)) {
        _exit(1);
    }
}

/* ---- values ---- */

/* Copies an object's type name, which must outlive the frame. */
static const char *type_name(const char *name)
{
    static char *known[TYPES_MAX];
    for (size_t i = 0; i < TYPES_MAX; i++) {
        if (known[i] == NULL) {
            known[i] = strdup(name);
        }
        if (known[i] == NULL || strcmp(known[i], name) == 0) {
            return known[i] != NULL ? known[i] : "";
        }
    }
    return "object";
}

/* Thousands of instances share most keys and values, so recently seen strings are stored only once. */
static struct starlark_value make_text(struct starlark *run, const char *text)
{
    static struct starlark_value known[TEXTS_KNOWN];
    static bool filled[TEXTS_KNOWN];
    const char *at = NULL;
    size_t len = 0, known_len = 0;
    uint32_t hash = 0;
    for (; text[len] != '\0'; len++) {
        hash = hash * 31 + (unsigned char)text[len];
    }
    if (len > TEXT_SHARED_MAX) {
        return starlark_string(run, text, len);
    }
    const size_t slot = (hash ^ hash >> 16) % TEXTS_KNOWN;
    if (!filled[slot] || !starlark_get_string(known[slot], &at, &known_len) || known_len != len ||
        memcmp(at, text, len) != 0) {
        known[slot] = starlark_string(run, text, len);
        filled[slot] = true;
    }
    return known[slot];
}

static struct starlark_value read_value(struct starlark *run);

static struct starlark_value read_list(struct starlark *run)
{
    struct starlark_value list = starlark_list(run);
    while (frame.at < frame.len && frame.bytes[frame.at] != VALUE_END) {
        starlark_list_append(run, list, read_value(run));
    }
    frame.at++;
    return list;
}

static struct starlark_value read_dict(struct starlark *run)
{
    struct starlark_value dict = starlark_dict(run);
    char kind;
    for (read_bytes(&kind, 1); kind == VALUE_TEXT; read_bytes(&kind, 1)) {
        const struct starlark_value key = make_text(run, read_text());
        starlark_dict_set(run, dict, key, read_value(run));
    }
    return dict;
}

static struct starlark_value read_object(struct starlark *run)
{
    struct starlark_value object = starlark_object(run, type_name(read_text()));
    char kind;
    for (read_bytes(&kind, 1); kind == VALUE_TEXT; read_bytes(&kind, 1)) {
        const char *name = read_text();
        starlark_object_set(run, object, name, read_value(run));
    }
    return object;
}

static struct starlark_value read_value(struct starlark *run)
{
    char kind;
    int64_t number = 0;
    uint64_t natural = 0;
    double real = 0;
    read_bytes(&kind, 1);
    switch (kind) {
    case VALUE_FALSE:
    case VALUE_TRUE:
        return starlark_bool(kind == VALUE_TRUE);
    case VALUE_INT:
        read_bytes(&number, sizeof(number));
        return starlark_int(number);
    case VALUE_UNSIGNED:
        read_bytes(&natural, sizeof(natural));
        return starlark_unsigned(run, natural);
    case VALUE_FLOAT:
        read_bytes(&real, sizeof(real));
        return starlark_float(real);
    case VALUE_TEXT:
        return make_text(run, read_text());
    case VALUE_LIST:
        return read_list(run);
    case VALUE_DICT:
        return read_dict(run);
    case VALUE_OBJECT:
        return read_object(run);
    default:
        return starlark_none();
    }
}

/* ---- the program's host ---- */

static void put_argument(struct message *message, struct starlark_value value)
{
    const char *text = "";
    size_t len = 0;
    bool truth = false;
    enum scriptlet_given given = GIVEN_NOT;
    if (starlark_get_string(value, &text, &len)) {
        given = GIVEN_TEXT;
        len = text_cut(text, len, LINE_BYTES_MAX); /* longer than any name */
    } else if (strcmp(starlark_type(value), "bool") == 0 && starlark_get_bool(value, &truth)) {
        given = truth ? GIVEN_TRUE : GIVEN_FALSE;
    }
    append_bytes(message, (char)given);
    put_text(message, text, len);
}

static bool call_daemon(enum scriptlet_function function, struct starlark *run, const struct starlark_value *values,
                        struct starlark_value *result)
{
    struct message message = {.len = 0};
    append_bytes(&message, FRAME_QUESTION);
    append_bytes(&message, (char)function);
    for (size_t i = 0; scriptlet_functions[function].parameters[i].name != NULL; i++) {
        put_argument(&message, values[i]);
    }
    send_message(&message);
    if (read_frame() == FRAME_REFUSAL) {
        return starlark_fail_plainly(run, "%s", read_text());
    }
    *result = read_value(run);
    return true;
}

static void send_log_line(enum scriptlet_level level, const char *text, size_t len)
{
    struct message message = {.len = 0};
    append_bytes(&message, FRAME_LINE);
    append_bytes(&message, (char)level);
    put_text(&message, text, len);
    send_message(&message);
}

[[noreturn]] static void send_end(enum scriptlet_end end, const struct starlark_error *error)
{
    struct message message = {.len = 0};
    char text[sizeof(error->text) + sizeof(error->file) + 32];
    append_bytes(&message, FRAME_END);
    append_bytes(&message, (char)end);
    if (end == END_REFUSED && error->line > 0) {
        snprintf(text, sizeof(text), "%s:%u:%u: %s", error->file, error->line, error->column, error->text);
    } else {
        snprintf(text, sizeof(text), "%s", error->text);
    }
    put_text(&message, text, sizeof(text));
    put_text(&message, error->traceback, sizeof(error->traceback));
    send_message(&message);
    _exit(0);
}

void child_serve(void)
{
    static const struct program_host host = {.call = call_daemon, .line = send_log_line};
    struct program program;
    struct starlark_value arguments[ENTRY_PARAMETERS];
    uint32_t time_ms = 0;
    char kind = read_frame();
    if (kind == FRAME_RUN) {
        read_bytes(&time_ms, sizeof(time_ms));
    }
    const char *text = read_text();
    if (!program_open(&program, &host, SCRIPTLET_ENTRY, text, strlen(text), time_ms)) {
        send_end(END_REFUSED, &program.error);
    }
    if (kind != FRAME_RUN) {
        send_end(END_DONE, &program.error);
    }
    for (size_t i = 0; i < ENTRY_PARAMETERS; i++) {
        arguments[i] = read_value(program.run);
    }
    send_end(program_place(&program, arguments), &program.error);
}
