/* See pass_instance.h. */
#include "pass_instance.h"

int pass_instance_load(struct sql *sql, struct pass *pass, struct pass_instance *out, struct error *err)
{
    if (instance_load_id(sql, pass->item.id, pass->arena, &out->instance, err) != STATUS_OK) {
        return (int)err->code;
    }
    pass->project = out->instance->project;
    pass->name = out->instance->name;
    return instance_agent_spec(sql, out->instance, pass->arena, &out->spec, err);
}

struct search {
    struct pass *pass;
    struct pass_instance *out;
};

static int read_instance(struct sql *sql, void *ud, struct error *err)
{
    const struct search *search = ud;
    return pass_instance_load(sql, search->pass, search->out, err);
}

int pass_instance_find(struct pass *pass, struct pass_instance *out, struct error *err)
{
    return daemon_read(the_daemon, DB_LINEARIZABLE, read_instance, &(struct search){pass, out}, NULL, err);
}
