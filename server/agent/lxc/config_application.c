/* The liblxc settings of an application. They come before those of its devices, so that disks can be below /run. */
#include "config.h"
#include "config_build.h"
#include "server/agent/application/application.h"
#include "server/helpers/init/plan.h"

bool config__is_application(const struct config_builder *b)
{
    return b->paths->application != NULL && b->paths->application->directory != NULL;
}

int config__application(struct config_builder *b, struct error *err)
{
    const struct application_start *application = b->paths->application;
    if (!config__is_application(b)) {
        return STATUS_OK;
    }
    CONFIG_LINE("name", "lxc.init.cmd = " APPLICATION_MOUNT "/" APPLICATION_INIT);
    CONFIG_LINE("name", "lxc.mount.entry = %s %s none bind,ro,create=dir 0 0",
                config__mount_path(b->arena, application->directory), &APPLICATION_MOUNT[1]);
    CONFIG_LINE("name", "lxc.mount.entry = shm dev/shm tmpfs rw,nosuid,nodev,mode=1777,create=dir 0 0");
    if (application->empty_run) {
        CONFIG_LINE("name", "lxc.mount.entry = tmpfs run tmpfs rw,nosuid,nodev,mode=1777,create=dir,optional 0 0");
    }
    if (application->halt_signal != 0) {
        CONFIG_LINE("name", "lxc.signal.halt = %d", application->halt_signal);
    }
    return STATUS_OK;
}
