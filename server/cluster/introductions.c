/* See introductions.h. */
#include "introductions.h"
#include "server/core/scheduler/scheduler.h"
#include "server/model/sql_values.h"

#include "cluster.h"

#include "proto/core/time_units.h"
#include <stdlib.h>

enum { TYPE_SERVER = 2 }; /* storage/schema/025_introductions.sql */

/* Limits a statement on certificates to the one with the fingerprint ?1, if it is a member's that no member has. */
#define UNUSED_CERTIFICATE                                                                                             \
    " WHERE fingerprint = ?1 AND type = " SQL_CERTIFICATE_SERVER                                                       \
    " AND fingerprint NOT IN (SELECT fingerprint FROM nodes WHERE fingerprint = "                                      \
    "?1)"

int introduction_record(struct sql *sql, const char *fingerprint, int64_t former_type, const char *former_name,
                        struct error *err)
{
    const int64_t expires_ns = time_unix_ns() + (int64_t)PENDING_MEMBER_KEEP_S * NS_PER_S;
    if (former_type == TYPE_SERVER) {
        return sql_exec(sql, err, "UPDATE introductions SET expires_at = ?2 WHERE fingerprint = ?1", "si", fingerprint,
                        expires_ns);
    }
    return sql_exec(sql, err,
                    "INSERT INTO introductions (fingerprint, former_type, former_name, expires_at)"
                    " VALUES (?1, ?2, ?3, ?4) ON CONFLICT (fingerprint)"
                    " DO UPDATE SET former_type = ?2, former_name = ?3, expires_at = ?4",
                    "sisi", fingerprint, former_type, former_name != NULL ? former_name : "", expires_ns);
}

int introduction_withdraw(struct sql *sql, const char *fingerprint, struct error *err)
{
    if (sql_exec(sql, err,
                 "UPDATE certificates SET (type, name) = (SELECT former_type, former_name FROM introductions"
                 " WHERE fingerprint = ?1)" UNUSED_CERTIFICATE
                 " AND fingerprint IN (SELECT fingerprint FROM introductions WHERE former_type <> 0)",
                 "s", fingerprint) != STATUS_OK ||
        sql_exec(sql, err,
                 "DELETE FROM certificates" UNUSED_CERTIFICATE
                 " AND fingerprint IN (SELECT fingerprint FROM introductions)",
                 "s", fingerprint) != STATUS_OK) {
        return (int)err->code;
    }
    return sql_exec(sql, err, "DELETE FROM introductions WHERE fingerprint = ?1", "s", fingerprint);
}

/* Sets *fingerprint, which the caller frees, to an expired introduction, or to NULL. A server that has been accepted
 * expires with its pending row instead. */
static int find_expired(struct sql *sql, void *fingerprint, struct error *err)
{
    struct error missing = ERROR_INIT;
    *(char **)fingerprint = NULL;
    int status = sql_get_text(
        sql, fingerprint, &missing,
        "SELECT fingerprint FROM introductions i WHERE expires_at <= ?1 AND NOT EXISTS"
        " (SELECT 1 FROM nodes n WHERE n.fingerprint = i.fingerprint AND n.state = " SQL_MEMBER_PENDING ") LIMIT 1",
        "i", time_unix_ns());
    if (status != STATUS_OK && status != STATUS_NOT_FOUND) {
        *err = missing;
        return status;
    }
    return STATUS_OK;
}

static int withdraw_expired(struct sql *sql, void *ud, struct buf *result, struct error *err)
{
    for (;;) {
        char *fingerprint = NULL;
        int status = find_expired(sql, &fingerprint, err);
        if (status != STATUS_OK || fingerprint == NULL) {
            return status;
        }
        status = introduction_withdraw(sql, fingerprint, err);
        free(fingerprint);
        if (status != STATUS_OK) {
            return status;
        }
    }
}

void introductions_sweep(struct daemon *daemon)
{
    struct error err = ERROR_INIT;
    char *expired = NULL;
    int status = daemon_read(daemon, DB_LOCAL, find_expired, &expired, NULL, &err);
    if (status == STATUS_OK && expired != NULL) { /* an idle cluster writes nothing */
        status = daemon_write(daemon, NULL, withdraw_expired, NULL, NULL, NULL, NULL, &err);
    }
    if (status != STATUS_OK) {
        log_info("join.sweep", "error=\"%s\"", err.text);
        scheduler_fail(&err);
    }
    free(expired);
}
