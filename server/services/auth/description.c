/* See description.h. */
#include "description.h"

int certificate_description_set(struct sql *sql, int64_t id, const char *description, struct error *err)
{
    if (sql_exec(sql, err, "DELETE FROM certificates_descriptions WHERE certificate_id = ?1", "i", id) != STATUS_OK) {
        return (int)err->code;
    }
    if (str_empty(description)) {
        return STATUS_OK;
    }
    return sql_exec(sql, err, "INSERT INTO certificates_descriptions (certificate_id, description) VALUES (?1, ?2)",
                    "is", id, description);
}
