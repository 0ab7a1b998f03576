/* See interface_names.h. */
#include "interface_names.h"

#include "proto/core/core.h"

#include <string.h>

enum { ID_DIGITS = 6 };

/* Whether the name is the prefix, six hexadecimal digits, and at most one of the letters in `suffixes`. */
static bool has_form(const char *name, const char *prefix, const char *suffixes)
{
    if (!str_prefix(name, prefix) || strspn(name + strlen(prefix), "0123456789abcdef") < ID_DIGITS) {
        return false;
    }
    const char *rest = name + strlen(prefix) + ID_DIGITS;
    return strlen(rest) <= 1 && strspn(rest, suffixes) == strlen(rest);
}

int interface_name_check(const char *name, struct error *err)
{
    const bool tunnel = has_form(name, "covey-", "");
    if (!tunnel && !has_form(name, "coveyovn", "abv")) {
        return STATUS_OK;
    }
    return error_set(err, STATUS_INVALID_ARGUMENT, "Interface name \"%s\" is reserved for %s", name,
                     tunnel ? "the tunnels of overlays" : "the uplinks of OVN networks");
}
