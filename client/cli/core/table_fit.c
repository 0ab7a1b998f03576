/* Fits a table to the terminal's width. Empty columns are dropped first. Then the widest columns are narrowed and their
 * cells are wrapped. Pure. */
#include "client/cli/core/output.h"

#include <stdlib.h>
#include <string.h>

enum {
    NARROWEST = 6, /* the minimum width of a column */
    FRAME = 3,     /* terminal columns for a cell's border and padding */
};

/* Whether a line may be broken after this character. */
static bool ends_word(char c)
{
    return strchr(" -/:,.", c) != NULL && c != '\0';
}

/* Returns the number of bytes that fit into `width` columns, ending at a word boundary if possible. */
static size_t line_part(const char *text, size_t len, size_t width)
{
    size_t part = 0, after_word = 0;
    while (part < len) {
        size_t next = part + 1;
        while (next < len && ((unsigned char)text[next] & 0xc0) == 0x80) { /* the rest of a UTF-8 character */
            next++;
        }
        if (text_width(text, next) > width && part > 0) {
            return after_word > 0 ? after_word : part;
        }
        part = next;
        after_word = ends_word(text[part - 1]) ? part : after_word;
    }
    return len;
}

static char *wrap_cell(const char *text, size_t width)
{
    struct buf out = {0};
    buf_puts(&out, "");
    for (;;) {
        size_t len = strcspn(text, "\n");
        while (text_width(text, len) > width) {
            const size_t part = line_part(text, len, width);
            if (part == len) {
                break;
            }
            buf_add(&out, text, part - (text[part - 1] == ' '));
            buf_puts(&out, "\n");
            text += part;
            len -= part;
        }
        buf_add(&out, text, len);
        if (text[len] == '\0') {
            return buf_take(&out);
        }
        buf_puts(&out, "\n");
        text += len + 1;
    }
}

static bool is_empty(const struct table *table, size_t column)
{
    for (size_t row = 0; row < table->rows; row++) {
        if (table->cells[row * table->columns + column][0] != '\0') {
            return false;
        }
    }
    return table->rows > 0;
}

static size_t sum_of(const size_t *widths, size_t columns)
{
    size_t sum = 1;
    for (size_t i = 0; i < columns; i++) {
        sum += widths[i] > 0 ? widths[i] + FRAME : 0;
    }
    return sum;
}

/* Returns the width of the longest part that cannot be broken. */
static size_t longest_part(const char *text)
{
    size_t longest = 0, len = 0;
    for (; *text != '\0'; text += len) {
        for (len = 0; text[len] != '\0' && text[len] != '\n' && !ends_word(text[len]); len++) {
        }
        len += text[len] != '\0';
        const size_t width = text_width(text, len - (len > 0 && strchr(" \n", text[len - 1]) != NULL));
        longest = width > longest ? width : longest;
    }
    return longest;
}

static size_t *longest_parts(const struct table *table)
{
    size_t *parts = xcalloc(table->columns, sizeof(*parts));
    for (size_t i = 0; i < table->columns; i++) {
        parts[i] = longest_part(table->headers[i]);
        for (size_t row = 0; row < table->rows; row++) {
            const size_t part = longest_part(table->cells[row * table->columns + i]);
            parts[i] = part > parts[i] ? part : parts[i];
        }
    }
    return parts;
}

/* Narrows the widest column until the table fits or all columns are at their limits. If `limits` is NULL, each limit is
 * NARROWEST. */
static void narrow_columns(size_t *widths, const size_t *limits, size_t columns, size_t width)
{
    while (sum_of(widths, columns) > width) {
        size_t widest = columns;
        for (size_t i = 0; i < columns; i++) {
            const bool may = widths[i] > NARROWEST && (limits == NULL || widths[i] > limits[i]);
            widest = may && (widest == columns || widths[i] > widths[widest]) ? i : widest;
        }
        if (widest == columns) {
            return;
        }
        widths[widest]--;
    }
}

struct table *table_fit(const struct table *table, size_t width)
{
    size_t *widths = table_widths(table), columns = 0;
    if (width == 0 || sum_of(widths, table->columns) <= width) {
        free(widths);
        return NULL;
    }
    for (size_t i = 1; i < table->columns; i++) {
        widths[i] = is_empty(table, i) ? 0 : widths[i];
    }
    size_t *parts = longest_parts(table);
    narrow_columns(widths, parts, table->columns, width);
    narrow_columns(widths, NULL, table->columns, width); /* break words only if that is necessary */
    free(parts);
    struct table *out = xcalloc(1, sizeof(*out));
    char **headers = xcalloc(table->columns, sizeof(*headers));
    char **cells = xcalloc(table->columns, sizeof(*cells));
    for (size_t i = 0; i < table->columns; i++) {
        if (widths[i] > 0) {
            headers[columns++] = wrap_cell(table->headers[i], widths[i]);
        }
    }
    table_init(out, (const char *const *)headers, columns);
    out->row_lines = table->row_lines;
    for (size_t row = 0; row < table->rows; row++) {
        size_t at = 0;
        for (size_t i = 0; i < table->columns; i++) {
            if (widths[i] > 0) {
                cells[at++] = wrap_cell(table->cells[row * table->columns + i], widths[i]);
            }
        }
        table_add_row(out, (const char *const *)cells);
        while (at > 0) {
            free(cells[--at]);
        }
    }
    free(cells);
    free(widths);
    return out;
}

void table_fit_free(struct table *table)
{
    if (table == NULL) {
        return;
    }
    for (size_t i = 0; i < table->columns; i++) {
        free((char *)(uintptr_t)table->headers[i]);
    }
    free((char **)(uintptr_t)table->headers);
    table_free(table);
    free(table);
}
