/* Classifies PRAGMA statements; see pragmas.h. In SQLite's grammar, "PRAGMA [schema.]name" is a query, and "name =
 * value" or "name(value)" is an assignment, except for a few names whose value is the subject of the query. */
#include "pragmas.h"

#include "proto/core/core.h"
#include <ctype.h>
#include <stdcountof.h>
#include <stdio.h>
#include <string.h>

enum { WORD_MAX = 32 };
#define BLANKS " \t\r\n\f"

static const struct {
    const char *name;
    bool about; /* the value is the subject of the query */
} asking[] = {
    {"application_id", false}, {"collation_list", false},   {"compile_options", false}, {"database_list", false},
    {"encoding", false},       {"foreign_key_check", true}, {"foreign_key_list", true}, {"foreign_keys", false},
    {"freelist_count", false}, {"function_list", false},    {"index_info", true},       {"index_list", true},
    {"index_xinfo", true},     {"integrity_check", true},   {"journal_mode", false},    {"module_list", false},
    {"page_count", false},     {"page_size", false},        {"pragma_list", false},     {"quick_check", true},
    {"schema_version", false}, {"synchronous", false},      {"table_info", true},       {"table_list", true},
    {"table_xinfo", true},     {"user_version", false},
};

const char *sql_skip_comments(const char *text)
{
    for (;;) {
        text += strspn(text, BLANKS ";");
        if (strncmp(text, "--", 2) == 0) {
            text += strcspn(text, "\n");
        } else if (strncmp(text, "/*", 2) == 0) {
            const char *end = strstr(text + 2, "*/");
            text = end != NULL ? end + 2 : text + strlen(text);
        } else {
            return text;
        }
    }
}

/* Copies the next word in lower case, and returns the text after it and any blanks. */
static const char *read_word(const char *text, char out[WORD_MAX])
{
    size_t length = 0;
    while (isalnum((unsigned char)text[length]) || text[length] == '_') {
        length++;
    }
    for (size_t i = 0; i < length && length < WORD_MAX; i++) {
        out[i] = (char)tolower((unsigned char)text[i]);
    }
    out[length < WORD_MAX ? length : 0] = '\0';
    return text + length + strspn(text + length, BLANKS);
}

/* Returns the text after the name, or NULL if the statement is not a PRAGMA. */
static const char *read_name(const char *text, char name[WORD_MAX])
{
    text = read_word(sql_skip_comments(text), name);
    if (strcmp(name, "pragma") != 0) {
        return NULL;
    }
    text = read_word(text, name);
    return *text == '.' ? read_word(text + 1 + strspn(text + 1, BLANKS), name) : text;
}

bool pragma_asks(const char *text)
{
    char name[WORD_MAX];
    const char *rest = read_name(text, name);
    for (size_t i = 0; rest != NULL && i < countof(asking); i++) {
        if (strcmp(asking[i].name, name) == 0) {
            return *sql_skip_comments(rest) == '\0' || (*rest == '(' && asking[i].about);
        }
    }
    return false;
}

bool pragma_sets_foreign_keys(const char *text, bool *on)
{
    char name[WORD_MAX], value[WORD_MAX];
    const char *rest = read_name(text, name);
    if (rest == NULL || strcmp(name, "foreign_keys") != 0 || (*rest != '=' && *rest != '(')) {
        return false;
    }
    read_word(rest + 1 + strspn(rest + 1, BLANKS), value);
    *on = parse_bool(value, on) == 0 && *on;
    return true;
}
