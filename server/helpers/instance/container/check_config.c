/* `check-lines`: checks that liblxc accepts configuration lines, without an existing container. */
#include "commands.h"
#include <lxc/lxccontainer.h>
#include <string.h>

static int check_line(struct lxc_container *c, char *line, struct error *err)
{
    char *key = line + strspn(line, " \t"), *equal = strchr(key, '=');
    if (!*key || *key == '#')
        return STATUS_OK;
    if (!equal)
        return error_set(err, STATUS_INVALID_ARGUMENT, "Invalid raw.lxc line: %.200s", key);
    char *value = equal + 1 + strspn(equal + 1, " \t");
    *equal = 0;
    key[strcspn(key, " \t")] = 0;
    return c->set_config_item(c, key, value)
               ? STATUS_OK
               : error_set(err, STATUS_INVALID_ARGUMENT, "Invalid raw.lxc line: %.100s = %.200s", key, value);
}

int helper__check_lines(const json_t *in, json_t *out, struct error *err)
{
    struct lxc_container *c = lxc_container_new("check", "/nonexistent");
    if (!c)
        return error_set(err, STATUS_INTERNAL, "Failed to prepare a check of liblxc's configuration");
    char *text = xstrdup(helper__text(in, "text")), *rest = text;
    int status = STATUS_OK;
    for (char *line; !status && (line = strsep(&rest, "\r\n"));)
        status = check_line(c, line, err);
    free(text);
    lxc_container_put(c);
    return status;
}
