/* See links.h. */
#include "links.h"

#include "covey/internal/v1/roles.pb-c.h"
#include "server/core/base/cluster_calls.h"

int roles_link_subject(const struct account *account, const char *token_subject, struct error *err)
{
    Covey__Internal__V1__IdentityRecord record = COVEY__INTERNAL__V1__IDENTITY_RECORD__INIT, *records[] = {&record};
    Covey__Internal__V1__RecordIdentitiesRequest request = COVEY__INTERNAL__V1__RECORD_IDENTITIES_REQUEST__INIT;
    record.issuer = (char *)account->issuer;
    record.subject = (char *)account->subject;
    record.label = (char *)account->label;
    record.token_subject = (char *)token_subject;
    request.identities = records;
    request.n_identities = 1;
    struct error why = ERROR_INIT;
    const int status =
        cluster_notify(NULL, "covey.internal.v1.IdentityRecords", "RecordIdentities", &request.base, &why);
    if (status == STATUS_OK || status == STATUS_FAILED_PRECONDITION) { /* users beyond the limit may log in too */
        return STATUS_OK;
    }
    *err = why;
    return status;
}

int roles__linked_row(struct sql *sql, int64_t row, int64_t *linked, struct error *err)
{
    *linked = 0;
    return sql_get_int(sql, linked, err, "SELECT coalesce(max(linked_id), 0) FROM identities WHERE id = ?1", "i", row);
}

int roles__link_users(struct sql *sql, const char *issuer, const char *subject, const char *other, struct error *err)
{
    static const char unlinked[] =
        "SELECT coalesce(max(id), 0) FROM identities WHERE subject = ?1 AND issuer = ?2 AND linked_id IS NULL";
    int64_t rows[2] = {0};
    if (sql_get_int(sql, &rows[0], err, unlinked, "ss", subject, issuer) != STATUS_OK ||
        sql_get_int(sql, &rows[1], err, unlinked, "ss", other, issuer) != STATUS_OK) {
        return (int)err->code;
    }
    for (size_t i = 0; i < 2 && rows[0] != 0 && rows[1] != 0; i++) {
        if (sql_exec(sql, err,
                     "UPDATE identities SET linked_id = ?2,"
                     " blocked = (SELECT max(blocked) FROM identities WHERE id IN (?1, ?2)) WHERE id = ?1",
                     "ii", rows[i], rows[1 - i]) != STATUS_OK ||
            sql_exec(sql, err,
                     "INSERT OR IGNORE INTO identities_auth_groups (identity_id, auth_group_id)"
                     " SELECT ?1, auth_group_id FROM identities_auth_groups WHERE identity_id = ?2",
                     "ii", rows[i], rows[1 - i]) != STATUS_OK) {
            return (int)err->code;
        }
    }
    return STATUS_OK;
}
