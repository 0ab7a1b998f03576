/* See column_words.h. */
#include "column_words.h"

#include "client/cli/core/command.h"
#include "proto/core/cleanup.h"

#include <ctype.h>
#include <stdcountof.h>
#include <string.h>

/* Other words for a header. */
static const char *const synonyms[][2] = {
    {"state", "status"},     {"status", "state"},      {"ipv4", "ip,address"},   {"location", "member,node,host"},
    {"storagepool", "pool"}, {"baseimage", "image"},   {"diskusage", "disk"},    {"memoryusage", "memory,mem"},
    {"cpuusage", "cpu"},     {"createdat", "created"}, {"architecture", "arch"},
};

/* Lower case without separators. The caller frees the result. */
static char *normalize(const char *text, size_t length)
{
    char *word = xcalloc(length + 1, 1), *end = word;
    for (size_t i = 0; i < length; i++) {
        if (strchr(" _-", text[i]) == NULL) {
            *end++ = (char)tolower((unsigned char)text[i]);
        }
    }
    return word;
}

static bool is_synonym(const char *header, const char *word)
{
    for (size_t i = 0; i < countof(synonyms); i++) {
        if (str_eq(synonyms[i][0], header) && command_list_has(synonyms[i][1], word)) {
            return true;
        }
    }
    return false;
}

static const struct column *find_column(const struct column *all, size_t count, const char *entry, size_t length)
{
    AUTO(free_memory) char *word = normalize(entry, length);
    const struct column *found = NULL;
    for (const struct column *one = all; one < all + count; one++) {
        AUTO(free_memory) char *header = normalize(one->header, strlen(one->header));
        if (str_eq(header, word)) {
            return one;
        }
        found = found == NULL && is_synonym(header, word) ? one : found;
    }
    return found;
}

char *column_words_translate(const struct column *all, size_t count, const char *list)
{
    struct buf letters = {0};
    bool has_word = false, follows_key = false;
    for (const char *entry = list; *entry != '\0'; entry += strcspn(entry, ","), entry += *entry == ',') {
        const size_t length = strcspn(entry, ",");
        const bool is_key = memchr(entry, '.', length) != NULL;
        const struct column *column = find_column(all, count, entry, length);
        buf_puts(&letters, letters.len > 0 && (is_key || follows_key) ? "," : "");
        buf_add(&letters, column != NULL ? &column->letter : entry, column != NULL ? 1 : length);
        has_word = has_word || column != NULL;
        follows_key = is_key;
    }
    if (!has_word) {
        buf_free(&letters);
        return NULL;
    }
    return buf_take(&letters);
}
