/* `covey audit`: the audit log of all members. */
#include "client/cli/commands/commands.h"
#include "client/cli/core/call.h"
#include "client/cli/core/output.h"
#include "client/cli/core/remote.h"
#include "client/cli/core/terminal.h"
#include "client/cli/core/typed_time.h"
#include <string.h>

#include <stdcountof.h>
#include <stdlib.h>

/* Records hold what any client has sent, which must not control the terminal. */
static const char *printable(const char *text, struct arena *arena)
{
    struct buf out = {0};
    for (const unsigned char *at = (const unsigned char *)text; *at != '\0'; at++) {
        const bool is_c1 = at[0] == 0xc2 && at[1] >= 0x80 && at[1] < 0xa0;
        at += is_c1;
        if (is_c1 || *at < ' ' || *at == 0x7f) {
            buf_printf(&out, "\\x%02x", *at);
        } else {
            buf_add(&out, at, 1);
        }
    }
    const char *copy = arena_strdup(arena, out.len > 0 ? out.data : "");
    buf_free(&out);
    return copy;
}

static const char *describe(const json_t *record, struct arena *arena)
{
    const json_t *keys = json_object_get(record, "keys");
    const long long count = json_integer_value(json_object_get(record, "count"));
    struct buf text = {0};
    if (count > 0) {
        buf_printf(&text, "%lld: ", count);
    }
    buf_puts(&text, json_text(record, "detail"));
    for (size_t i = 0; i < json_array_size(keys); i++) {
        buf_puts(&text, i > 0 ? "," : text.len > 0 ? " keys=" : "keys=");
        buf_puts(&text, json_string_value(json_array_get(keys, i)));
    }
    const char *copy = printable(text.len > 0 ? text.data : "", arena);
    buf_free(&text);
    return copy;
}

static int print_records(struct cli *cli, const json_t *records, struct error *err)
{
    static const char *const headers[] = {"TIME",   "LOCATION", "USER",   "PROJECT",
                                          "METHOD", "OBJECT",   "DETAIL", "RESULT"};
    struct table table;
    struct arena arena;
    arena_init(&arena);
    table_init(&table, headers, countof(headers));
    for (size_t i = 0; i < json_array_size(records); i++) {
        const json_t *record = json_array_get(records, i);
        const char *name = json_text(record, "name");
        const char *user = *name != '\0' ? name : json_text(record, "identity");
        char time[CLI_SHORT_TIME_SIZE];
        table_add(&table, cli_plain_time(arena_printf(&arena, "%.19sZ", json_text(record, "time")), time),
                  json_text(record, "location"), printable(*user != '\0' ? user : json_text(record, "address"), &arena),
                  printable(json_text(record, "project"), &arena), json_text(record, "method"),
                  printable(json_text(record, "object"), &arena), describe(record, &arena),
                  json_text(record, "result"));
        arena_clear(&arena);
    }
    const int status = cli_print(cli, &table, records, err);
    table_free(&table);
    return status;
}

static void print_omissions(struct cli *cli, const json_t *reply)
{
    const json_t *unread = json_object_get(reply, "unread");
    fflush(stdout);
    if (json_is_true(json_object_get(reply, "more"))) {
        line_fprintf(stderr, "Older records match too. Raise --limit, or add --until=%s.\n",
                     json_text(json_array_get(json_object_get(reply, "records"), 0), "time"));
    }
    for (size_t i = 0; i < json_array_size(unread); i++) {
        const json_t *member = json_array_get(unread, i);
        line_fprintf(stderr, "The records of %s are missing: %s\n", json_text(member, "location"),
                     json_text(member, "error"));
        cli->exit_code = 1;
    }
}

/* The server reads ages and dates itself, but does not know the time zone of a time of day. */
static const char *time_of(const struct cli *cli, const char *id, char out[TYPED_TIME_SIZE])
{
    const char *text = cli_flag(cli, id);
    const char *converted = text != NULL && strchr(text, ':') != NULL ? typed_time_rfc3339(text, out) : NULL;
    return converted != NULL ? converted : text;
}

int run_audit(struct cli *cli, struct error *err)
{
    struct covey_client *client = NULL;
    const char *limit_text = cli_flag(cli, "audit-limit");
    int64_t limit = 0;
    json_t *reply = NULL;
    if (limit_text != NULL && parse_i64(limit_text, 1, INT32_MAX, &limit) != 0) {
        return error_set(err, STATUS_INVALID_ARGUMENT, "--limit must be a positive number");
    }
    if (cli_list_begin(cli, &client, err) != STATUS_OK) {
        return (int)err->code;
    }
    char since[TYPED_TIME_SIZE], until[TYPED_TIME_SIZE];
    /* The remote's current project is not a filter, so cli_call() is not used. */
    json_t *request = json_pack("{s:s*, s:s*, s:s*, s:s*, s:I}", "project", cli_flag(cli, "project"), "user",
                                cli_flag(cli, "audit-user"), "since", time_of(cli, "audit-since", since), "until",
                                time_of(cli, "audit-until", until), "limit", (json_int_t)limit);
    if (client_call(client, "Audit/ListAuditRecords", request, &reply, err) != STATUS_OK) {
        return (int)err->code;
    }
    const int status = print_records(cli, json_object_get(reply, "records"), err);
    print_omissions(cli, reply);
    json_decref(reply);
    return status;
}
