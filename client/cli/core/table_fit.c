/* Fits a table to the terminal's width. People copy names, addresses and tokens from tables, so a line is broken only
 * at a space or after a comma. These steps are taken until the table fits: empty columns are dropped, cells are
 * wrapped, columns of minor interest are dropped, and at last each row becomes a list of its fields. Pure. */
#include "client/cli/core/output.h"

#include <stdcountof.h>
#include <stdlib.h>
#include <string.h>

enum { FRAME = 3 }; /* terminal columns for a cell's border and padding */

/* The least interesting column is first. One that `needs` another is dropped only while that one is shown. */
static const struct {
    const char *header, *needs;
} minor_columns[] = {{"ARCHITECTURE"}, {"SNAPSHOTS"}, {"IPV6", "IPV4"}, {"FAILURE DOMAIN"}, {"TYPE", "IPV4"}};
enum { MINOR_COUNT = countof(minor_columns) };

/* Returns the length of the text's first unbreakable part, without the space or newline that ends it. */
static size_t word_length(const char *text)
{
    const size_t length = strcspn(text, " ,\n");
    return length + (text[length] == ',');
}

static char *wrap_cell(const char *text, size_t width)
{
    struct buf out = {0};
    size_t column = 0;
    for (bool spaced = false; *text != '\0';) {
        const size_t length = word_length(text), word = text_width(text, length);
        if (column > 0 && column + spaced + word > width) {
            buf_puts(&out, "\n");
            column = 0;
        } else if (spaced) {
            buf_puts(&out, " ");
            column++;
        }
        buf_add(&out, text, length);
        column += word;
        text += length;
        spaced = *text == ' ';
        if (*text == '\n') {
            buf_puts(&out, "\n");
            column = 0;
        }
        text += *text == ' ' || *text == '\n';
    }
    return buf_take(&out);
}

static size_t longest_word(const char *text, size_t at_least)
{
    while (*text != '\0') {
        const size_t length = word_length(text), width = text_width(text, length);
        at_least = width > at_least ? width : at_least;
        text += length;
        text += *text == ' ' || *text == '\n';
    }
    return at_least;
}

/* Returns the least width of each column, which is 0 for an empty one. The caller frees the array. */
static size_t *least_widths(const struct table *table)
{
    size_t *least = xcalloc(table->columns, sizeof *least);
    for (size_t i = 0; i < table->columns; i++) {
        for (size_t row = 0; row < table->rows; row++) {
            least[i] = longest_word(table->cells[row * table->columns + i], least[i]);
        }
        if (least[i] > 0 || i == 0 || table->rows == 0) {
            least[i] = longest_word(table->headers[i], least[i]);
        }
    }
    return least;
}

static size_t sum_of(const size_t *widths, size_t columns)
{
    size_t sum = 1;
    for (size_t i = 0; i < columns; i++) {
        sum += widths[i] > 0 ? widths[i] + FRAME : 0;
    }
    return sum;
}

/* Returns the number of columns if no such column is shown. */
static size_t find_column(const struct table *table, const size_t *least, const char *header)
{
    size_t at = 0;
    while (at < table->columns && (least[at] == 0 || !str_eq(table->headers[at], header))) {
        at++;
    }
    return at;
}

/* Sets the widths of as few minor columns as necessary to 0, and appends their headers to `dropped`. */
static void drop_minor_columns(const struct table *table, size_t *least, size_t width, struct buf *dropped)
{
    size_t columns[MINOR_COUNT] = {0}, former[MINOR_COUNT] = {0};
    for (size_t i = 0; i < MINOR_COUNT; i++) {
        const char *needs = minor_columns[i].needs;
        columns[i] = find_column(table, least, minor_columns[i].header);
        if (columns[i] < table->columns && (needs == NULL || find_column(table, least, needs) < table->columns)) {
            former[i] = least[columns[i]];
            least[columns[i]] = 0;
        }
    }
    for (size_t i = MINOR_COUNT; i-- > 0;) {
        if (former[i] > 0 && sum_of(least, table->columns) + former[i] + FRAME <= width) {
            least[columns[i]] = former[i];
        } else if (former[i] > 0) {
            buf_printf(dropped, "%s%s", dropped->len > 0 ? ", " : "", minor_columns[i].header);
        }
    }
}

/* Narrows the widest column until the table fits, which it does with the least widths. */
static void narrow_columns(size_t *widths, const size_t *least, size_t columns, size_t width)
{
    for (size_t i = 0; i < columns; i++) {
        widths[i] = least[i] == 0 ? 0 : widths[i];
    }
    while (sum_of(widths, columns) > width) {
        size_t widest = columns;
        for (size_t i = 0; i < columns; i++) {
            if (widths[i] > least[i] && (widest == columns || widths[i] > widths[widest])) {
                widest = i;
            }
        }
        covey_assert(widest < columns);
        widths[widest]--;
    }
}

/* Wraps the texts of the columns that have a width into `out`, and returns their number. */
static size_t wrap_row(const char *const *texts, const size_t *widths, size_t columns, char **out)
{
    size_t count = 0;
    for (size_t i = 0; i < columns; i++) {
        if (widths[i] > 0) {
            out[count++] = wrap_cell(texts[i], widths[i]);
        }
    }
    return count;
}

static void free_row(char **texts, size_t count)
{
    for (size_t i = 0; i < count; i++) {
        free(texts[i]);
    }
}

static void render_wrapped(const struct table *table, const size_t *widths, struct buf *out)
{
    char **headers = xcalloc(table->columns, sizeof *headers), **cells = xcalloc(table->columns, sizeof *cells);
    const size_t count = wrap_row(table->headers, widths, table->columns, headers);
    struct table wrapped;
    table_init(&wrapped, (const char *const *)headers, count);
    wrapped.row_lines = table->row_lines;
    for (size_t row = 0; row < table->rows; row++) {
        wrap_row((const char *const *)&table->cells[row * table->columns], widths, table->columns, cells);
        table_add_row(&wrapped, (const char *const *)cells);
        free_row(cells, count);
    }
    table_render(&wrapped, out);
    table_free(&wrapped);
    free_row(headers, count);
    free((void *)headers);
    free((void *)cells);
}

/* The terminal itself continues a long line, so that a value can still be selected in one piece. */
static void render_fields(const struct table *table, struct buf *out)
{
    for (size_t at = 0; at < table->rows * table->columns; at++) {
        const char *header = table->headers[at % table->columns], *text = table->cells[at];
        buf_puts(out, at > 0 && at % table->columns == 0 ? "\n" : "");
        for (bool first = true; *text != '\0'; first = false) {
            const int length = (int)strcspn(text, "\n");
            buf_printf(out, "%*s%c %.*s\n", (int)strlen(header), first ? header : "", first ? ':' : ' ', length, text);
            text += length + (text[length] != '\0');
        }
    }
}

void table_render_fitted(const struct table *table, size_t width, bool may_drop, struct buf *out)
{
    size_t *widths = table_widths(table), *least = least_widths(table);
    struct buf dropped = {0};
    if (may_drop && sum_of(least, table->columns) > width) {
        drop_minor_columns(table, least, width, &dropped);
    }
    const bool can_fit = sum_of(least, table->columns) <= width;
    if (width == 0 || sum_of(widths, table->columns) <= width || (!can_fit && table->rows == 0)) {
        table_render(table, out);
    } else if (can_fit) {
        narrow_columns(widths, least, table->columns, width);
        render_wrapped(table, widths, out);
        if (dropped.len > 0) {
            buf_printf(out, "Too wide to show: %s. To see all, add \"-f compact\".\n", dropped.data);
        }
    } else {
        render_fields(table, out);
    }
    buf_free(&dropped);
    free(least);
    free(widths);
}
