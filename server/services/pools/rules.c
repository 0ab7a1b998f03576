/* Names and drivers of storage pools. The keys are in server/model/storage_keys.c. Any thread. */
#include "rules.h"

#include "proto/core/core.h"
#include "server/model/syntax.h"
#include <ctype.h>
#include <string.h>

int pool_name_check(const char *name, struct error *err)
{
    if (name[0] == '\0') {
        return error_invalid(err, "name", "No name provided");
    }
    return plain_name_valid(name, POOL_NAME_BYTES_MAX) ? STATUS_OK
                : error_invalid(err, "name",
                      "Invalid storage pool name \"%.128s\": at most %d letters, digits, \"-\", \"_\" and \".\", not starting with \"-\" or \".\"", name, POOL_NAME_BYTES_MAX);
}

int pool_driver_check(const char *driver, struct error *err)
{
    if (driver[0] == '\0') {
        return error_invalid(err, "driver", "No driver provided");
    }
    if (words_contain(pool_keys.variants, driver)) {
        return STATUS_OK;
    }
    if (words_contain("alletra cephobject linstor lvmcluster powerflex powerstore pure truenas", driver)) {
        return error_invalid(err, "driver", "The driver \"%s\" of LXD or Incus is not supported; %s", driver,
                             str_eq(driver, "cephobject") ? "covey has no storage buckets" : "for storage that all members share, use the driver ceph");
    }
    struct buf known = {0};
    char name[WORD_BYTES_MAX];
    for (const char *rest = pool_keys.variants; words_next(&rest, name);) {
        buf_printf(&known, "%s%s", known.len == 0 ? "" : *rest != '\0' ? ", " : " and ", name);
    }
    error_invalid(err, "driver", "Unknown driver \"%.32s\"; there are %s", driver, known.data);
    buf_free(&known);
    return (int)err->code;
}
