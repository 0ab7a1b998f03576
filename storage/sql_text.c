/* Scans SQL text from users before SQLite receives it. Pure. */
#include "sql.h"

#include <ctype.h>
#include <string.h>

/* Returns the end of the quoted text, comment or white space that begins at `at`, or `at` if there is none. */
static char *skip_quoted_or_blank(char *at)
{
    if (strncmp(at, "--", 2) == 0) {
        return at + strcspn(at, "\n");
    }
    if (strncmp(at, "/*", 2) == 0) {
        char *end = strstr(at + 2, "*/");
        return end != NULL ? end + 2 : at + strlen(at);
    }
    if (*at != '\0' && strchr("'\"`[", *at) != NULL) {
        char *end = strchr(at + 1, *at == '[' ? ']' : *at);
        return end != NULL ? end + 1 : at + strlen(at);
    }
    return at + strspn(at, " \t\r\n\f");
}

static bool in_word(char c)
{
    return isalnum((unsigned char)c) || c == '_' || c == '$' || (c & 0x80) != 0;
}

void sql_keep_transaction(char *text)
{
    static const char rollback[] = "ROLLBACK", instead[] = "ABORT   ";
    bool after_or = false;
    for (char *at = text; *at != '\0';) {
        char *end = skip_quoted_or_blank(at);
        if (end != at) {
            after_or = after_or && strchr("'\"`[", *at) == NULL;
            at = end;
            continue;
        }
        while (in_word(*end)) {
            end++;
        }
        size_t len = (size_t)(end - at);
        if (after_or && len == strlen(rollback) && strncasecmp(at, rollback, len) == 0) {
            memcpy(at, instead, len);
        }
        after_or = len == 2 && strncasecmp(at, "or", 2) == 0;
        at = len > 0 ? end : at + 1;
    }
}
