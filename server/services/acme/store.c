/* The row of the table `acme`, and the time of the next order. See acme.h. */
#include "acme.h"

#include "proto/core/speedup.h"
#include "proto/core/time_units.h"

enum {
    /* With doubling, fewer than five orders fail in the first hour, which is the common authorities' limit. */
    RETRY_S_MIN = 300,
    RETRY_S_MAX = 6 * 3600,
    DOUBLINGS_MAX = 8,
};

struct reading {
    struct acme_row *row;
    struct arena *arena;
};

static int read_row(struct sql *sql, void *ud, struct error *err)
{
    const struct reading *reading = ud;
    struct acme_row *row = reading->row;
    const char **texts[] = {&row->account_owner, &row->account_key, &row->account,        &row->certificate,
                            &row->key,           &row->subject,     &row->order_settings, &row->error};
    enum { TEXTS = sizeof texts / sizeof(void *) };
    *row = (struct acme_row){"", "", "", "", "", "", "", ""};
    struct sql_stmt *query = sql_query(sql,
                                       "SELECT account_owner, account_key, account, certificate, key, subject, "
                                       "order_settings, error, order_date, failures FROM acme",
                                       "");
    if (sql_next(query)) {
        for (int i = 0; i < TEXTS; i++) {
            *texts[i] = arena_strdup(reading->arena, sql_text(query, i));
        }
        row->order_ns = sql_int(query, TEXTS);
        row->failures = sql_int(query, TEXTS + 1);
    }
    return sql_done(query, err);
}

int acme__load(struct acme_row *row, struct arena *arena, struct error *err)
{
    return daemon_read(the_daemon, DB_LINEARIZABLE, read_row, &(struct reading){row, arena}, NULL, err);
}

static int write_row(struct sql *sql, void *ud, struct buf *result, struct error *err)
{
    const struct acme_row *row = ud;
    return sql_exec(sql, err,
                    "INSERT OR REPLACE INTO acme (id, account_owner, account_key, account, certificate, key, subject, "
                    "order_settings, error, order_date, failures) VALUES (1, ?1, ?2, ?3, ?4, ?5, ?6, ?7, ?8, ?9, ?10)",
                    "ssssssssii", row->account_owner, row->account_key, row->account, row->certificate, row->key,
                    row->subject, row->order_settings, row->error, row->order_ns, row->failures);
}

int acme__store(const struct acme_row *row, struct error *err)
{
    struct acme_row copy = *row;
    return daemon_write(the_daemon, NULL, write_row, &copy, NULL, NULL, NULL, err);
}

int64_t acme__next_order_s(const struct acme_row *row, const struct acme_settings *settings)
{
    int64_t from_s = 0, until_s = 0, due_s = 0;
    if (str_eq(row->subject, settings->subject) &&
        cert_dates(row->certificate, &from_s, &until_s, ERROR_IGNORED) == STATUS_OK) {
        due_s = from_s + (until_s - from_s) * 2 / 3;
    }
    if (!str_eq(row->order_settings, settings->digest)) {
        return due_s; /* a correction is tried at once */
    }
    /* The pause also follows a success, in case a wrong clock makes every new certificate look old. */
    const int64_t doublings = row->failures > DOUBLINGS_MAX ? DOUBLINGS_MAX : row->failures > 0 ? row->failures - 1 : 0;
    const int64_t pause_s = (int64_t)RETRY_S_MIN << doublings;
    const int64_t allowed_s = row->order_ns / NS_PER_S + speedup_shorten(pause_s < RETRY_S_MAX ? pause_s : RETRY_S_MAX);
    return due_s > allowed_s ? due_s : allowed_s;
}
