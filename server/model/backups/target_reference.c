/* See target_reference.h. */
#include "target_reference.h"

#include "bucket_rules.h"
#include <stdlib.h>
#include <string.h>

bool target_reference_is_removed(const char *value)
{
    return str_eq(strchr(value, '@'), TARGET_REMOVED_SUFFIX);
}

int target_reference_check(const char *value, struct error *err)
{
    if (!target_reference_is_removed(value)) {
        return bucket_name_check(value, err);
    }
    char *name = xasprintf("%.*s", (int)strcspn(value, "@"), value);
    const int status = bucket_name_check(name, err);
    free(name);
    return status;
}

int target_reference_check_or_member(const char *value, struct error *err)
{
    return str_eq(value, TARGET_MEMBER) ? STATUS_OK : target_reference_check(value, err);
}
