/* Tables as lxc draws them, csv, compact (libsmartcols), JSON and YAML. Rendering is pure; printing fails only where standard output does. */
#include "client/cli/core/output.h"
#include "client/cli/core/terminal.h"
#include "server/lib/yaml/yaml_json.h"
#include "proto/core/hint.h"
#include "proto/core/time_text.h"
#include <libsmartcols.h>
#include <stdlib.h>
#include <string.h>
#include <sys/ioctl.h>
#include <time.h>
#include <unistd.h>
#include <wchar.h>

static bool people_read_times;

void cli_choose_time_format(const struct cli *cli)
{
    const char *format = cli_flag(cli, "format");
    people_read_times = !cli_is_stock(cli) && (!format || str_eq(format, "table") || str_eq(format, "compact"));
}

bool cli_prints_for_people(void) { return people_read_times; }

static void format_minute(const char *rfc3339, bool local, char out[CLI_SHORT_TIME_SIZE])
{
    int64_t seconds = 0;
    int32_t nanos = 0;
    out[0] = 0;
    if (!str_prefix(rfc3339, "0001") && !str_prefix(rfc3339, "1970") && time_parse_rfc3339_parts(rfc3339, &seconds, &nanos) == 0)
        (local ? time_text_local : time_text_utc)(seconds, out);
}

void cli_minute_time(const char *rfc3339, char out[CLI_SHORT_TIME_SIZE]) { format_minute(rfc3339, people_read_times, out); }
void cli_local_time(const char *rfc3339, char out[CLI_SHORT_TIME_SIZE]) { format_minute(rfc3339, true, out); }
void cli_utc_time(const char *rfc3339, char out[CLI_SHORT_TIME_SIZE]) { format_minute(rfc3339, false, out); }

const char *cli_plain_time(const char *rfc3339, char out[CLI_SHORT_TIME_SIZE])
{
    cli_local_time(rfc3339, out);
    return people_read_times ? out : rfc3339;
}

void cli_short_time(const char *rfc3339, char out[CLI_SHORT_TIME_SIZE])
{
    if (people_read_times) {
        cli_local_time(rfc3339, out);
        return;
    }
    static const char *const months[] = {"Jan", "Feb", "Mar", "Apr", "May", "Jun", "Jul", "Aug", "Sep", "Oct", "Nov", "Dec"};
    unsigned year, month, day, hour, minute;
    out[0] = 0;
    if (sscanf(rfc3339, "%4u-%2u-%2uT%2u:%2u", &year, &month, &day, &hour, &minute) == 5 && month >= 1 && month <= 12 && year <= 9999 && day <= 31 && hour <= 23 && minute <= 59)
        snprintf(out, CLI_SHORT_TIME_SIZE, "%s %u, %u at %u:%02u%s (UTC)", months[month - 1], day, year, (hour + 11) % 12 + 1, minute, hour < 12 ? "am" : "pm");
}

const char *cli_decimal_size(long long bytes, char out[CLI_DECIMAL_SIZE])
{
    static const char *const units[] = {"B", "kB", "MB", "GB", "TB", "PB", "EB"};
    double value = (double)bytes;
    size_t unit = 0;
    for (; value >= 1000 && unit < 6; unit++)
        value /= 1000;
    snprintf(out, CLI_DECIMAL_SIZE, unit ? "%.2f%s" : "%.0f%s", value, units[unit]);
    return out;
}

void table_init(struct table *table, const char *const *headers, size_t columns)
{
    *table = (struct table){.columns = columns, .headers = headers, .row_lines = true};
}

void table_add_row(struct table *table, const char *const *cells)
{
    table->cells = xrealloc(table->cells, (table->rows + 1) * table->columns * sizeof(*table->cells));
    for (size_t i = 0; i < table->columns; i++)
        table->cells[table->rows * table->columns + i] = terminal_escaped(cells[i]); /* before it is measured */
    table->rows++;
}

void table_add(struct table *table, ...)
{
    const char **cells = xcalloc(table->columns, sizeof(*cells));
    va_list args;
    va_start(args, table);
    for (size_t i = 0; i < table->columns; i++)
        cells[i] = va_arg(args, const char *);
    va_end(args);
    table_add_row(table, cells);
    free(cells);
}

/* As lxc sorts: runs of digits compare by their value, so that c2 comes before c10, and sort before other characters. */
static int compare_naturally(const char *left, const char *right)
{
    static const char digits[] = "0123456789";
    while (*left && *right) {
        const size_t left_run = strspn(left, digits), right_run = strspn(right, digits);
        if (!left_run != !right_run)
            return left_run ? -1 : 1;
        if (!left_run) {
            if (*left != *right)
                break;
            left++;
            right++;
            continue;
        }
        const size_t left_zeros = strspn(left, "0"), right_zeros = strspn(right, "0");
        if (left_run - left_zeros != right_run - right_zeros)
            return left_run - left_zeros < right_run - right_zeros ? -1 : 1;
        const int order = strncmp(left + left_zeros, right + right_zeros, left_run - left_zeros);
        if (order || left_zeros != right_zeros)
            return order ? order : left_zeros < right_zeros ? -1 : 1;
        left += left_run;
        right += right_run;
    }
    return strcmp(left, right);
}

static int compare_rows(const void *a, const void *b, void *ud)
{
    const struct table *table = ud;
    for (size_t i = 0; i < table->columns; i++) {
        const char *left = ((char *const *)a)[i], *right = ((char *const *)b)[i];
        if (strcmp(left, right) == 0)
            continue;
        if (!*left || !*right) /* empty cells come last */
            return *left ? -1 : 1;
        return compare_naturally(left, right);
    }
    return 0;
}

void table_sort(struct table *table)
{
    if (table->rows)
        qsort_r(table->cells, table->rows, table->columns * sizeof(*table->cells), compare_rows, table);
}

void table_free(struct table *table)
{
    for (size_t i = 0; i < table->rows * table->columns; i++)
        free(table->cells[i]);
    free(table->cells);
    table->cells = NULL;
    table->rows = 0;
}

size_t text_width(const char *text, size_t len)
{
    size_t width = 0;
    mbstate_t state = {0};
    for (size_t at = 0; at < len;) {
        wchar_t c;
        size_t step = mbrtowc(&c, text + at, len - at, &state);
        if (step == 0 || step == (size_t)-1 || step == (size_t)-2) { /* not text in this locale: one column each byte */
            memset(&state, 0, sizeof(state));
            width++;
            at++;
            continue;
        }
        int columns = wcwidth(c);
        width += columns > 0 ? (size_t)columns : 0;
        at += step;
    }
    return width;
}

static size_t widest_line(const char *text)
{
    size_t widest = 0;
    for (;;) {
        size_t len = strcspn(text, "\n"), width = text_width(text, len);
        widest = width > widest ? width : widest;
        if (!text[len])
            return widest;
        text += len + 1;
    }
}

static void spaces(struct buf *out, size_t count)
{
    while (count--)
        buf_puts(out, " ");
}

static void border(const size_t *widths, size_t columns, struct buf *out)
{
    for (size_t i = 0; i < columns; i++) {
        buf_puts(out, "+");
        for (size_t n = 0; n < widths[i] + 2; n++)
            buf_puts(out, "-");
    }
    buf_puts(out, "+\n");
}

static void render_row(const struct table *table, char *const *cells, const size_t *widths, struct buf *out)
{
    const char **rest = xcalloc(table->columns, sizeof(*rest));
    for (size_t i = 0; i < table->columns; i++)
        rest[i] = cells[i];
    for (bool more = true; more;) {
        more = false;
        for (size_t i = 0; i < table->columns; i++) {
            size_t len = rest[i] ? strcspn(rest[i], "\n") : 0;
            buf_puts(out, "| ");
            if (len)
                buf_add(out, rest[i], len);
            spaces(out, widths[i] - text_width(rest[i] ? rest[i] : "", len) + 1);
            if (rest[i])
                rest[i] = rest[i][len] ? rest[i] + len + 1 : NULL;
            more = more || rest[i];
        }
        buf_puts(out, "|\n");
    }
    free(rest);
}

size_t *table_widths(const struct table *table)
{
    size_t *widths = xcalloc(table->columns, sizeof(*widths));
    for (size_t i = 0; i < table->columns; i++) {
        widths[i] = widest_line(table->headers[i]);
        for (size_t row = 0; row < table->rows; row++) {
            size_t width = widest_line(table->cells[row * table->columns + i]);
            widths[i] = width > widths[i] ? width : widths[i];
        }
    }
    return widths;
}

/* Each line of a header stands in the middle. */
static void render_headers(const struct table *table, const size_t *widths, struct buf *out)
{
    const char **rest = xcalloc(table->columns, sizeof(*rest));
    memcpy(rest, table->headers, table->columns * sizeof(*rest));
    for (bool more = true; more;) {
        more = false;
        for (size_t i = 0; i < table->columns; i++) {
            size_t len = rest[i] ? strcspn(rest[i], "\n") : 0, gap = widths[i] - text_width(rest[i] ? rest[i] : "", len);
            buf_puts(out, "| ");
            spaces(out, gap / 2);
            if (len)
                buf_add(out, rest[i], len);
            spaces(out, gap - gap / 2 + 1);
            if (rest[i])
                rest[i] = rest[i][len] ? rest[i] + len + 1 : NULL;
            more = more || rest[i];
        }
        buf_puts(out, "|\n");
    }
    free(rest);
}

void table_render(const struct table *table, struct buf *out)
{
    covey_assert(table->columns);
    size_t *widths = table_widths(table);
    border(widths, table->columns, out);
    render_headers(table, widths, out);
    border(widths, table->columns, out);
    for (size_t row = 0; row < table->rows; row++) {
        render_row(table, &table->cells[row * table->columns], widths, out);
        if (table->row_lines)
            border(widths, table->columns, out);
    }
    if (!table->row_lines)
        border(widths, table->columns, out);
    free(widths);
}

static bool begins_formula(const char *text)
{
    return strspn(text + strspn(text, " "), "=+-@\t\r\n") > 0;
}

/* Values that scripts expect and that cannot call a function: "-", a number or a size with a sign, and "@daily". */
static bool is_plain_value(const char *cell)
{
    const size_t digits = *cell == '-' || *cell == '+' ? strspn(cell + 1, "0123456789.") : 0;
    const char *rest = cell + 1 + digits;
    return str_eq(cell, "-") || ((digits > 0 || *cell == '@') && rest[strspn(rest, "abcdefghijklmnopqrstuvwxyzBKMGTP%")] == '\0');
}

/* Some spreadsheets also split a cell at semicolons and tabs, unless it is quoted. */
static bool hides_formula(const char *cell)
{
    for (const char *at = strpbrk(cell, ";\t"); at != NULL; at = strpbrk(at + 1, ";\t"))
        if (begins_formula(at + 1))
            return true;
    return false;
}

void table_render_csv(const struct table *table, enum csv_style style, struct buf *out)
{
    for (size_t i = 0; i < table->rows * table->columns; i++) {
        const char *cell = table->cells[i];
        bool quote = style == CSV_SAFE || strpbrk(cell, ",\"\r\n") || *cell == ' ' || *cell == '\t' || strcmp(cell, "\\.") == 0 ||
                     (style == CSV_TEXT && hides_formula(cell));
        if (quote)
            buf_puts(out, "\"");
        if (begins_formula(cell) && (style == CSV_SAFE || (style == CSV_TEXT && !is_plain_value(cell))))
            buf_puts(out, "'");
        for (const char *c = cell; *c; c++) {
            if (*c == '"')
                buf_puts(out, "\"");
            buf_add(out, c, 1);
        }
        buf_puts(out, quote ? "\"" : "");
        buf_puts(out, (i + 1) % table->columns ? "," : "\n");
    }
}

int table_render_compact(const struct table *table, struct buf *out, struct error *err)
{
    struct libscols_table *scols = scols_new_table();
    char *text = NULL;
    bool ok = scols && !scols_table_set_column_separator(scols, "  ") && !scols_table_enable_nowrap(scols, 1) &&
              !scols_table_set_termforce(scols, SCOLS_TERMFORCE_NEVER); /* it would cut lines at the terminal's edge */
    for (size_t i = 0; ok && i < table->columns; i++) {
        struct libscols_column *column = scols_table_new_column(scols, table->headers[i], 0, SCOLS_FL_WRAP);
        ok = column && !scols_column_set_safechars(column, "\n") &&
             !scols_column_set_wrapfunc(column, scols_wrapnl_chunksize, scols_wrapnl_nextchunk, NULL);
    }
    for (size_t row = 0; ok && row < table->rows; row++) {
        struct libscols_line *line = scols_table_new_line(scols, NULL);
        ok = line != NULL;
        for (size_t i = 0; ok && i < table->columns; i++)
            ok = !scols_line_set_data(line, i, table->cells[row * table->columns + i]);
    }
    if (ok && !table->rows) { /* libsmartcols prints no header then */
        for (size_t i = 0; i < table->columns; i++)
            buf_printf(out, "%s%s", i ? "  " : "", table->headers[i]);
        buf_puts(out, "\n");
    } else if (ok) {
        ok = !scols_print_table_to_string(scols, &text);
        if (ok)
            buf_printf(out, "%s\n", text); /* libsmartcols leaves out the last line's end */
    }
    free(text);
    scols_unref_table(scols);
    return ok ? STATUS_OK : error_set(err, STATUS_INTERNAL, "cannot render the table");
}

int cli_check_format(const struct cli *cli, struct error *err)
{
    static const char *const formats[] = {"table", "csv", "csv-raw", "csv-safe", "json", "yaml", "compact"};
    const char *format = cli_flag(cli, "format");
    for (size_t i = 0; format && i < sizeof(formats) / sizeof(*formats); i++)
        if (strcmp(format, formats[i]) == 0)
            return STATUS_OK;
    return format ? error_choice(err, "table csv csv-raw csv-safe json yaml compact", "Invalid format \"%s\"", format) : STATUS_OK;
}

static int print_buf(struct buf *out, struct error *err)
{
    bool ok = !out->len || fwrite(out->data, 1, out->len, stdout) == out->len;
    buf_free(out);
    return ok ? STATUS_OK : error_set(err, STATUS_INTERNAL, "cannot write to standard output");
}

int cli_print_yaml(const json_t *value)
{
    struct buf out = {0};
    yaml_write(value, &out);
    return print_buf(&out, ERROR_IGNORED);
}

char *cli_bytes(double number)
{
    static const char *const units[] = {"B", "KiB", "MiB", "GiB", "TiB", "PiB"};
    size_t unit = 0;
    for (; number >= 1024 && unit < sizeof units / sizeof *units - 1; unit++)
        number /= 1024;
    return xasprintf("%.*f%s", unit > 0 ? 2 : 0, number, units[unit]);
}

int cli_print(struct cli *cli, const struct table *table, const json_t *raw, struct error *err)
{
    int status = cli_check_format(cli, err);
    const char *format = cli_flag(cli, "format");
    struct buf out = {0};
    if (status)
        return status;
    if (!format || strcmp(format, "table") == 0) {
        struct winsize terminal = {0};
        (void)ioctl(STDOUT_FILENO, TIOCGWINSZ, &terminal); /* not one: no limit */
        const bool chosen = cli_flag(cli, "columns") || cli_flag(cli, "image-columns") || cli_flag(cli, "warning-columns") || cli_flag(cli, "volume-columns");
        table_render_fitted(table, terminal.ws_col, !chosen, &out);
    } else if (strcmp(format, "csv") == 0) {
        table_render_csv(table, CSV_TEXT, &out);
    } else if (strcmp(format, "csv-raw") == 0) {
        table_render_csv(table, CSV_RAW, &out);
    } else if (strcmp(format, "csv-safe") == 0) {
        table_render_csv(table, CSV_SAFE, &out);
    } else if (strcmp(format, "compact") == 0) {
        status = table_render_compact(table, &out, err);
    } else if (strcmp(format, "json") == 0) {
        char *text = json_dumps(raw, JSON_COMPACT | JSON_ENCODE_ANY);
        buf_printf(&out, "%s\n", text ? text : "null");
        free(text);
    } else {
        yaml_write(raw, &out);
    }
    int printed = print_buf(&out, err);
    return status ? status : printed;
}

int cli_list_end(struct cli *cli, struct table *table, const json_t *raw, struct error *err)
{
    table_sort(table);
    int status = cli_print(cli, table, raw, err);
    table_free(table);
    return status;
}

char *text_upper(const char *text)
{
    char *copy = xstrdup(text);
    for (char *c = copy; *c; c++)
        if (*c >= 'a' && *c <= 'z')
            *c = (char)(*c - 'a' + 'A');
    return copy;
}
