/* The control stream's commands as clients send them (spec/api.md 6.1). Pure; thread: any. */
#include "exec_private.h"
#include <jansson.h>
#include <string.h>
#include <strings.h>

/* The member of an object, whatever its key's letter case: of several the last one, as Go programs read it. */
static const json_t *member_of(const json_t *object, const char *name)
{
    const char *key;
    json_t *value;
    const json_t *found = NULL;
    json_object_foreach((json_t *)object, key, value) if (strcasecmp(key, name) == 0) found = value;
    return found;
}

size_t exec__control_length(const char *text, size_t len)
{
    json_error_t why;
    json_t *root = json_loadb(text, len, JSON_DISABLE_EOF_CHECK, &why);
    json_decref(root);
    return root && why.position > 0 ? (size_t)why.position : 0;
}

bool exec__control_parse(const char *text, struct exec_control *out)
{
    json_error_t why;
    size_t len = strlen(text);
    json_t *root = len <= EXEC_CONTROL_LINE_MAX ? json_loadb(text, len, 0, &why) : NULL;
    const char *command = json_string_value(member_of(root, "command"));
    *out = (struct exec_control){0};
    if (str_eq(command, "window-resize")) {
        const json_t *args = member_of(root, "args");
        const char *w = json_string_value(member_of(args, "width")), *h = json_string_value(member_of(args, "height"));
        int64_t width = 0, height = 0;
        if (w && h && parse_i64(w, 1, UINT16_MAX, &width) == 0 && parse_i64(h, 1, UINT16_MAX, &height) == 0)
            *out = (struct exec_control){.width = (int)width, .height = (int)height};
    } else if (str_eq(command, "signal")) {
        json_int_t signo = json_integer_value(member_of(root, "signal"));
        if (signo > 0 && signo <= EXEC_SIGNAL_NUMBER_MAX)
            out->signal = (int)signo;
    }
    json_decref(root);
    return out->width > 0 || out->signal > 0;
}
