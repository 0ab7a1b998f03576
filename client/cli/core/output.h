/* Tables, times and sizes. */
#ifndef COVEY_CLI_CORE_OUTPUT_H
#define COVEY_CLI_CORE_OUTPUT_H

#include "client/cli/core/cli.h"

enum { CLI_SHORT_TIME_SIZE = 32, CLI_DECIMAL_SIZE = 32 };

/* Decides once whether people read this run's times. They then all have the format of proto/core/time_text.h, in the
 * local time zone. CSV, JSON, YAML, and the client called as lxc or incus keep the formats named below. */
void cli_choose_time_format(const struct cli *cli);
/* The result of that decision. */
bool cli_prints_for_people(void);
/* Formats "Nov 21, 2026 at 2:15pm (UTC)", or "" if the text is not a time. */
void cli_short_time(const char *rfc3339, char out[CLI_SHORT_TIME_SIZE]);
/* Formats "2026/11/21 11:42 CET", in UTC for programs; or "" for times before 1971, which mean never. */
void cli_minute_time(const char *rfc3339, char out[CLI_SHORT_TIME_SIZE]);
/* Like cli_minute_time(), in the local time zone. */
void cli_local_time(const char *rfc3339, char out[CLI_SHORT_TIME_SIZE]);
/* Like cli_minute_time(), in UTC. For output that also has the server's sentences, whose times are in UTC. */
void cli_utc_time(const char *rfc3339, char out[CLI_SHORT_TIME_SIZE]);
/* Returns the RFC 3339 text itself, or `out` for people. */
const char *cli_plain_time(const char *rfc3339, char out[CLI_SHORT_TIME_SIZE]);
/* Formats "5.22GB", in powers of 1000. */
const char *cli_decimal_size(long long bytes, char out[CLI_DECIMAL_SIZE]);
/* Formats "1.50GiB". The caller frees it. */
char *cli_bytes(double number);
/* Converts ASCII letters to upper case. The caller frees the result. */
char *text_upper(const char *text);
/* Returns the number of terminal columns that the first `len` bytes occupy. */
size_t text_width(const char *text, size_t len);

struct table {
    size_t columns, rows;
    const char *const *headers;
    char **cells;
    bool row_lines; /* draws a line below each row, and leaves the headers unchanged */
};

void table_init(struct table *table, const char *const *headers, size_t columns);
/* Takes one string per column, and copies them. */
void table_add(struct table *table, ...);
void table_add_row(struct table *table, const char *const *cells);
/* Sorts by the first column. */
void table_sort(struct table *table);
void table_free(struct table *table);
void table_render(const struct table *table, struct buf *out);
enum csv_style {
    CSV_TEXT, /* an apostrophe precedes each text that a spreadsheet would run as a formula */
    CSV_RAW,  /* all cells are unchanged */
    CSV_SAFE, /* like CSV_TEXT, but also for numbers and schedules; all cells are quoted */
};
void table_render_csv(const struct table *table, enum csv_style style, struct buf *out);
int table_render_compact(const struct table *table, struct buf *out, struct error *err);
/* Returns the width of each column, including its header. The caller frees the array. */
size_t *table_widths(const struct table *table);
/* Renders a table for `width` terminal columns, without breaking any word; 0 means no limit. With `may_drop`, columns
 * of minor interest can be left out, which a last line says. */
void table_render_fitted(const struct table *table, size_t width, bool may_drop, struct buf *out);

int cli_check_format(const struct cli *cli, struct error *err);
/* Prints according to --format: table, csv and compact from `table`, json and yaml from `raw`. */
int cli_print(struct cli *cli, const struct table *table, const json_t *raw, struct error *err);
/* Sorts, prints and frees the table. */
int cli_list_end(struct cli *cli, struct table *table, const json_t *raw, struct error *err);
int cli_print_yaml(const json_t *value);

#endif
