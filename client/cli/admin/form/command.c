/* The entry point of `covey cluster form`. */
#include "form.h"

#include "client/cli/admin/commands.h"
#include "client/cli/core/remote.h"

static int run_role(struct form *form, struct error *err)
{
    if (form_read_settings(form, err) || cli_local(form->cli, &form->daemon, err))
        return (int)err->code;
    return form->joining ? form_run_joining_host(form, err) : form_run_first_host(form, err);
}

int run_cluster_form(struct cli *cli, struct error *err)
{
    struct form form = {.cli = cli, .wait_s = FORM_WAIT_S};
    arena_init(&form.arena);
    int status = run_role(&form, err);
    json_decref(form.ceph_disks);
    json_decref(form.preseed);
    arena_clear(&form.arena);
    return status;
}
