/* See raw_qemu.h. */
#include "raw_qemu.h"

#include <ctype.h>
#include <stdlib.h>
#include <string.h>

#define BLANKS " \t\r\n"
#define NAME_CHARACTERS "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789-_."

enum { NAME_BYTES_MAX = 63, LINE_BYTES_MAX = 900, LINES_MAX = 4096 }; /* the first two are limits of QEMU's parser */

/* Appends the word at *at, and returns false if it is incomplete. */
static bool read_word(const char **at, struct buf *word)
{
    char quote = '\0';
    const char *c = *at;
    for (; *c != '\0' && (quote != '\0' || strchr(BLANKS, *c) == NULL); c++) {
        if (*c == quote) {
            quote = '\0';
        } else if (quote == '\0' && (*c == '\'' || *c == '"')) {
            quote = *c;
        } else if (*c == '\\' && (quote == '\0' || (quote == '"' && (c[1] == '"' || c[1] == '\\')))) {
            if (*++c == '\0') {
                return false;
            }
            buf_add(word, c, 1);
        } else {
            buf_add(word, c, 1);
        }
    }
    *at = c;
    return quote == '\0';
}

json_t *raw_qemu_arguments(const char *text, struct error *err)
{
    json_t *words = json_array();
    for (const char *at = text != NULL ? text : ""; *(at += strspn(at, BLANKS)) != '\0';) {
        if (str_prefix(at, "\\\n")) { /* a continued line */
            at += 2;
            continue;
        }
        struct buf word = {0};
        const bool added =
            read_word(&at, &word) && json_array_append_new(words, json_string(word.len > 0 ? word.data : "")) == 0;
        buf_free(&word);
        if (!added) {
            json_decref(words);
            error_set(err, STATUS_INVALID_ARGUMENT, "A quote is not closed, or the text ends with a backslash");
            return NULL;
        }
    }
    return words;
}

json_t *raw_qemu_add_section(json_t *sections, const char *header)
{
    json_t *entries = json_object();
    json_array_append_new(sections, json_pack("{s:s, s:o}", "header", header, "entries", entries));
    return entries;
}

static char *trim(char *text)
{
    text += strspn(text, BLANKS);
    for (size_t length = strlen(text); length > 0 && isspace((unsigned char)text[length - 1]); length--) {
        text[length - 1] = '\0';
    }
    return text;
}

static bool is_name(const char *text)
{
    const size_t length = strspn(text, NAME_CHARACTERS);
    return length > 0 && length <= NAME_BYTES_MAX && text[length] == '\0';
}

/* Removes one pair of quotes. */
static char *unquote(char *text)
{
    const size_t length = strlen(text);
    if (length < 2 || text[0] != '"' || text[length - 1] != '"') {
        return text;
    }
    text[length - 1] = '\0';
    return text + 1;
}

/* Returns the section of the line `[GROUP "ID"][INDEX]`, or NULL if that is malformed. Adds a missing section. */
static json_t *select_section(json_t *sections, char *line)
{
    char *rest = line + 1, *id = trim(strsep(&rest, "]"));
    const char *group = strsep(&id, " \t");
    int64_t index = 0;
    if (rest == NULL || !is_name(group) || (id != NULL && !is_name(id = unquote(trim(id))))) {
        return NULL;
    }
    if (*rest != '\0' &&
        (*rest++ != '[' || parse_i64(strsep(&rest, "]"), 0, LINES_MAX, &index) != 0 || rest == NULL || *rest != '\0')) {
        return NULL;
    }
    char *header = id != NULL ? xasprintf("%s \"%s\"", group, id) : xstrdup(group);
    size_t at = 0;
    for (; at < json_array_size(sections); at++) {
        if (str_eq(json_string_value(json_object_get(json_array_get(sections, at), "header")), header) &&
            index-- == 0) {
            break;
        }
    }
    if (at == json_array_size(sections)) {
        raw_qemu_add_section(sections, header);
    }
    free(header);
    return json_array_get(sections, at);
}

static bool set_entry(json_t *section, char *line)
{
    const char *key = trim(strsep(&line, "=")), *value = line != NULL ? unquote(trim(line)) : NULL;
    if (section == NULL || value == NULL || !is_name(key) || strchr(value, '"') != NULL) {
        return false;
    }
    json_t *entries = json_object_get(section, "entries");
    json_object_del(section, "removed");
    if (*value == '\0') {
        json_object_del(entries, key);
        return true;
    }
    return json_object_set_new(entries, key, json_string(value)) == 0;
}

/* Sections are only marked while the lines are read, so that indexes keep their meaning. */
static int apply_lines(json_t *sections, char *text, struct error *err)
{
    json_t *section = NULL;
    for (int number = 1; text != NULL; number++) {
        char *line = trim(strsep(&text, "\n"));
        if (number > LINES_MAX || strlen(line) > LINE_BYTES_MAX) {
            return error_set(err, STATUS_INVALID_ARGUMENT, "At most %d lines of at most %d bytes are allowed",
                             LINES_MAX, LINE_BYTES_MAX);
        }
        bool valid = *line == '\0' || *line == '#';
        if (*line == '[') {
            section = select_section(sections, line);
            valid = json_object_set_new(section, "removed", json_true()) == 0;
        } else if (!valid) {
            valid = set_entry(section, line);
        }
        if (!valid) {
            return error_set(err, STATUS_INVALID_ARGUMENT,
                             "Line %d must be [GROUP], [GROUP \"ID\"] or, below one of these, KEY = \"VALUE\"", number);
        }
    }
    return STATUS_OK;
}

int raw_qemu_override(json_t *sections, const char *text, struct error *err)
{
    char *copy = xstrdup(text != NULL ? text : "");
    const int status = apply_lines(sections, copy, err);
    free(copy);
    for (size_t i = json_array_size(sections); i > 0; i--) {
        if (json_object_get(json_array_get(sections, i - 1), "removed") != NULL) {
            json_array_remove(sections, i - 1);
        }
    }
    return status;
}

char *raw_qemu_format(const json_t *sections)
{
    struct buf text = {0};
    for (size_t i = 0; i < json_array_size(sections); i++) {
        const json_t *section = json_array_get(sections, i);
        const char *key = NULL;
        json_t *value = NULL;
        buf_printf(&text, "[%s]\n", json_string_value(json_object_get(section, "header")));
        json_object_foreach(json_object_get(section, "entries"), key, value)
        {
            buf_printf(&text, "%s = \"%s\"\n", key, json_string_value(value));
        }
        buf_puts(&text, "\n");
    }
    return buf_take(&text);
}
