/* `limit`: sets values of a running container's cgroup, either all of them or none. */
#include "commands.h"
#include "container.h"
#include <errno.h>
#include <string.h>

enum { VALUES_MAX = 32, VALUE_BYTES_MAX = 4096 };

struct previous_value {
    const char *file;
    char value[VALUE_BYTES_MAX];
};

static int write_value(struct lxc_container *c, const json_t *item, struct previous_value *former, bool *written,
                       struct error *err)
{
    const char *file = helper__text(item, "file"), *value = helper__text(item, "value");
    int length = c->get_cgroup_item(c, file, former->value, sizeof(former->value));
    *written = false;
    if (length < 0 && json_is_true(json_object_get(item, "usual")))
        return STATUS_OK; /* this kernel lacks the file, so there is nothing to reset */
    if (length < 0 || length >= (int)sizeof(former->value))
        return error_set(err, STATUS_FAILED_PRECONDITION, "The container's cgroup has no \"%s\"", file);
    former->value[strcspn(former->value, "\n")] = 0;
    former->file = file;
    if (str_eq(former->value, value))
        return STATUS_OK;
    errno = 0;
    if (!c->set_cgroup_item(c, file, value))
        return error_set(err, STATUS_FAILED_PRECONDITION, "The kernel refuses %s for \"%s\"%s%s", value, file,
                         errno ? ": " : "", errno ? strerror(errno) : "");
    *written = true;
    return STATUS_OK;
}

int helper__set_limits(const json_t *in, json_t *out, struct error *err)
{
    static struct previous_value former[VALUES_MAX];
    struct lxc_container *c = helper__container(in, err);
    if (!c)
        return err->code;
    size_t count = 0, i;
    const json_t *item;
    int status = STATUS_OK;
    json_array_foreach(json_object_get(in, "values"), i, item)
    {
        bool written = false;
        if (count == VALUES_MAX)
            status = error_set(err, STATUS_INVALID_ARGUMENT, "More than %d values", VALUES_MAX);
        else
            status = write_value(c, item, &former[count], &written, err);
        if (status)
            break;
        count += written;
    }
    while (status && count-- > 0)
        c->set_cgroup_item(c, former[count].file, former[count].value);
    lxc_container_put(c);
    return status;
}
