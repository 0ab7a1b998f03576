/* See ovf_environment.h. */
#include "ovf_environment.h"

#include <stdlib.h>
#include <string.h>

#define NAMESPACE "http://schemas.dmtf.org/ovf/environment/1"

/* A parser would turn the line breaks and tabs of an attribute into spaces. Returns false for other control
 * characters, which XML 1.0 does not allow. */
static bool add_escaped(const char *text, struct buf *out)
{
    for (const char *c = text; *c != '\0'; c++) {
        if (strchr("&<>\"\t\r\n", *c) != NULL) {
            buf_printf(out, "&#%d;", *c);
        } else if ((unsigned char)*c < ' ') {
            return false;
        } else {
            buf_add(out, c, 1);
        }
    }
    return true;
}

/* Many appliances search the document with sed, so each property has the line that VMware writes. */
static int add_property(const char *key, const char *value, struct buf *out, struct error *err)
{
    buf_puts(out, "    <Property oe:key=\"");
    bool is_valid = add_escaped(key, out);
    buf_puts(out, "\" oe:value=\"");
    is_valid = is_valid && add_escaped(value, out);
    buf_puts(out, "\"/>\n");
    return is_valid ? STATUS_OK
                    : error_set(err, STATUS_INVALID_ARGUMENT,
                                OVF_PROPERTY_PREFIX "%.255s: an OVF property cannot have control characters", key);
}

static const char *find_value(const struct device_option *config, size_t count, const char *prefix, const char *key)
{
    for (size_t i = 0; i < count; i++) {
        if (str_prefix(config[i].key, prefix) && str_eq(config[i].key + strlen(prefix), key)) {
            return config[i].value;
        }
    }
    return NULL;
}

static int add_unset(const struct device_option *config, size_t count, struct buf *out, struct error *err)
{
    const char *declared = find_value(config, count, "", OVF_DECLARED_KEY);
    char *list = xstrdup(declared != NULL ? declared : ""), *rest = list;
    int status = STATUS_OK;
    for (const char *key; status == STATUS_OK && (key = strsep(&rest, " ")) != NULL;) {
        if (*key != '\0' && find_value(config, count, OVF_PROPERTY_PREFIX, key) == NULL) {
            status = add_property(key, "", out, err);
        }
    }
    free(list);
    return status;
}

int ovf_environment_write(const char *name, const struct device_option *config, size_t count, struct buf *out,
                          struct error *err)
{
    buf_printf(out,
               "<?xml version=\"1.0\" encoding=\"UTF-8\"?>\n"
               "<Environment xmlns=\"" NAMESPACE "\" xmlns:oe=\"" NAMESPACE "\" oe:id=\"%s\">\n"
               "  <PlatformSection>\n    <Kind>covey</Kind>\n  </PlatformSection>\n  <PropertySection>\n",
               name);
    for (size_t i = 0; i < count; i++) {
        if (str_prefix(config[i].key, OVF_PROPERTY_PREFIX) &&
            add_property(config[i].key + strlen(OVF_PROPERTY_PREFIX), config[i].value, out, err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    if (add_unset(config, count, out, err) != STATUS_OK) {
        return (int)err->code;
    }
    buf_puts(out, "  </PropertySection>\n</Environment>\n");
    return STATUS_OK;
}
