/* The liblxc settings that confine a container and provide what an operating system expects. Reads the host's files and
 * writes nothing. */
#include "config.h"
#include "config_build.h"
#include "server/agent/devices/devices.h"
#include "server/agent/system/host_context.h"
#include "server/agent/system/lxcfs.h"
#include "server/agent/system/nvidia.h"
#include "server/agent/system/tools.h"
#include "server/model/keys/key_table.h"
#include <glob.h>
#include <stdcountof.h>
#include <stdio.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

static int restrict_devices(struct config_builder *b, struct error *err)
{
    const char *group = b->host->kernel.cgroup2 ? "cgroup2" : "cgroup";
    CONFIG_LINE("security.privileged", "lxc.%s.devices.deny = a", group);
    for (size_t i = 0; nodes__default_rules[i] != NULL; i++)
        CONFIG_LINE("security.privileged", "lxc.%s.devices.allow = %s", group, nodes__default_rules[i]);
    return STATUS_OK;
}

/* Finds the next rule of raw.apparmor, without its indentation. *at starts as the key's value. */
static bool next_rule(const char **at, const char **rule, int *length)
{
    while (*at && **at) {
        *rule = *at + strspn(*at, " \t");
        *length = (int)strcspn(*rule, "\n");
        *at = *rule + *length + ((*rule)[*length] == '\n');
        if (*length > 0 && **rule != '#')
            return true;
    }
    return false;
}

int apparmor__validate(const struct host *host, const InstanceSpec *spec, struct error *err)
{
    const char *rule = NULL;
    int length = 0;
    for (const char *at = config__get(spec, "raw.apparmor"); next_rule(&at, &rule, &length);)
        if (host->kernel.apparmor != APPARMOR_ON &&
            (str_prefix(rule, "deny ") || memmem(rule, (size_t)length, " deny ", strlen(" deny "))))
            return error_set(err, STATUS_FAILED_PRECONDITION,
                             "Cannot apply raw.apparmor: this host has no AppArmor, which this rule needs: %.*s",
                             length < 200 ? length : 200, rule);
    return STATUS_OK; /* without AppArmor everything is allowed anyway */
}

/* Adds the rules that liblxc's profile lacks, and the user's. systemd sandboxes its services with more kinds of mounts
 * than that profile allows. For an unprivileged container, its user namespace decides what it may mount. */
static int add_apparmor_rules(struct config_builder *b, struct error *err)
{
    const char *rule = NULL;
    int length = 0;
    CONFIG_LINE("name", "lxc.apparmor.raw = deny /sys/kernel/{config,tracing}/{,**} rwklx,");
    CONFIG_LINE("name", "lxc.apparmor.raw = mount%s,", b->privileged ? " fstype=ramfs" : "");
    if (b->privileged)
        CONFIG_LINE("name", "lxc.apparmor.raw = mount options=(remount,rw,nodev,nosuid) -> /run/,");
    for (const char *at = config__get(b->spec, "raw.apparmor"); next_rule(&at, &rule, &length);)
        CONFIG_LINE("raw.apparmor", "lxc.apparmor.raw = %.*s", length, rule);
    return STATUS_OK;
}

/* Mounts the libraries and programs of the host's NVIDIA driver. Device nodes come from devices of type gpu. */
static int add_nvidia_runtime(struct config_builder *b, struct error *err)
{
    static const struct {
        const char *key, *name;
    } settings[] = {{"nvidia.driver.capabilities", "NVIDIA_DRIVER_CAPABILITIES"},
                    {"nvidia.require.cuda", "NVIDIA_REQUIRE_CUDA"},
                    {"nvidia.require.driver", "NVIDIA_REQUIRE_DRIVER"}};
    if (!config__bool(b->spec, "nvidia.runtime"))
        return STATUS_OK;
    if (b->privileged)
        return error_set(err, STATUS_FAILED_PRECONDITION, "Cannot apply nvidia.runtime: the instance is privileged");
    if (nvidia_check_tools(err))
        return error_prefix(err, "Cannot apply nvidia.runtime");
    CONFIG_LINE("nvidia.runtime", "lxc.environment = NVIDIA_VISIBLE_DEVICES=none");
    for (size_t i = 0; i < countof(settings); i++) {
        const char *value = key_value(&instance_keys, settings[i].key, config__get(b->spec, settings[i].key));
        if (value)
            CONFIG_LINE(settings[i].key, "lxc.environment = %s=%s", settings[i].name, value);
    }
    CONFIG_LINE("nvidia.runtime", "lxc.hook.mount = %s", NVIDIA_HOOK);
    return STATUS_OK;
}

int config__confinement(struct config_builder *b, struct error *err)
{
    if (apparmor__validate(b->host, b->spec, err) || add_nvidia_runtime(b, err))
        return err->code;
    const struct host_kernel *kernel = &b->host->kernel;
    if (b->privileged)
        CONFIG_LINE("name", "lxc.cap.drop = sys_time sys_module sys_rawio mac_admin mac_override");
    if (b->privileged && kernel->devices && !kernel->user_namespace && restrict_devices(b, err))
        return err->code;
    if (kernel->apparmor == APPARMOR_UNUSABLE)
        CONFIG_LINE("name", "lxc.apparmor.profile = unconfined"); /* otherwise liblxc requires a profile */
    if (kernel->apparmor == APPARMOR_ON) { /* liblxc generates and loads the profile, and does not start without it */
        CONFIG_LINE("name", "lxc.apparmor.profile = generated");
        CONFIG_LINE("name", "lxc.apparmor.allow_nesting = %d", b->nesting);
        return add_apparmor_rules(b, err);
    }
    return STATUS_OK;
}

/* Mounts a file or directory of the host at the same path inside. If the kernel refuses, the container starts without
 * it. */
static int bind_host_path(struct config_builder *b, const char *path, struct error *err)
{
    struct stat st;
    if (stat(path, &st) < 0)
        return STATUS_OK;
    CONFIG_LINE("name", "lxc.mount.entry = %s %s none rbind,create=%s,optional 0 0", path, path + 1,
                S_ISDIR(st.st_mode) ? "dir" : "file");
    return STATUS_OK;
}

static int add_kernel_mounts(struct config_builder *b, struct error *err)
{
    static const char *const places[] = {
        "/dev/fuse",           "/dev/net/tun",       "/sys/firmware/efi/efivars", "/sys/fs/fuse/connections",
        "/sys/fs/pstore",      "/sys/kernel/config", "/sys/kernel/debug",         "/sys/kernel/security",
        "/sys/kernel/tracing",
    };
    /* Without "force", liblxc leaves the mounts to an init, which an application does not have. */
    const char *cgroup1 = config__is_application(b) ? "cgroup:mixed:force" : "cgroup:mixed";
    bool real_root = b->privileged && !b->host->kernel.user_namespace;
    CONFIG_LINE("name", "lxc.mount.auto = %s %s", real_root ? "proc:mixed sys:mixed" : "proc:rw sys:rw",
                b->host->kernel.cgroup2 ? "cgroup:rw:force" : cgroup1);
    for (size_t i = 0; i < countof(places); i++)
        if (bind_host_path(b, places[i], err))
            return err->code;
    if (real_root || config__is_application(b)) {
        CONFIG_LINE("name", "lxc.mount.entry = mqueue dev/mqueue mqueue rw,relatime,create=dir,optional 0 0");
    } else if (bind_host_path(b, "/dev/mqueue", err) != STATUS_OK) {
        return (int)err->code;
    }
    if (!real_root) {
        /* A private binfmt_misc, if the kernel supports it (6.7). Never bind the host's, because systemd clears all
         * formats when it stops. */
        CONFIG_LINE(
            "name",
            "lxc.mount.entry = binfmt_misc proc/sys/fs/binfmt_misc binfmt_misc rw,nosuid,nodev,noexec,optional 0 0");
    }
    /* the kernel lets a nested user namespace mount proc and sysfs only where a full one is visible */
    if (b->nesting) {
        CONFIG_LINE("name", "lxc.mount.entry = proc dev/.lxc/proc proc create=dir,optional 0 0");
        CONFIG_LINE("name", "lxc.mount.entry = sys dev/.lxc/sys sysfs create=dir,optional 0 0");
    }
    return STATUS_OK;
}

/* Decides what `uname -m` prints inside. 32-bit systems on a 64-bit host use that to choose their packages. */
static bool is_32bit(const char *architecture)
{
    static const char *const names[] = {"i686", "armv6l", "armv7l", "armv8l", "ppc", "mips", "riscv32"};
    for (size_t i = 0; i < countof(names); i++)
        if (str_eq(names[i], architecture))
            return true;
    return false;
}

/* Includes the snippets that packages of the host provide for all containers. That of lxcfs runs scripts at each start
 * and stop, so it is included only while lxcfs is running. */
static int include_snippets(struct config_builder *b, struct error *err)
{
    glob_t found;
    int status = STATUS_OK;
    if (glob("/usr/share/lxc/config/common.conf.d/*.conf", 0, NULL, &found))
        return STATUS_OK;
    bool lxcfs = lxcfs_is_running();
    for (size_t i = 0; i < found.gl_pathc && !status; i++)
        if (lxcfs || !strstr(found.gl_pathv[i], "lxcfs"))
            status = config__line(b, "name", err, "lxc.include = %s", found.gl_pathv[i]);
    globfree(&found);
    return status;
}

/* The root becomes read-only after the mount points have been created, which lxc.rootfs.options would prevent. In an
 * application, covey-init does that. The "#" hides the arguments that liblxc appends. */
int config__root_access(struct config_builder *b, struct error *err)
{
    const bool read_only = disks__root_is_read_only(b->view);
    if (read_only != config__bool(b->spec, "volatile.last_state.readonly")) {
        devices__decide(b->view, "last_state", "readonly", read_only ? "true" : NULL);
    }
    if (read_only && !config__is_application(b)) {
        CONFIG_LINE("readonly", "lxc.hook.mount = mount -n -o remount,bind,ro \"$LXC_ROOTFS_MOUNT\" #");
    }
    return STATUS_OK;
}

int config__system(struct config_builder *b, struct error *err)
{
    if (add_kernel_mounts(b, err))
        return err->code;
    if (!str_empty(b->spec->architecture))
        CONFIG_LINE("architecture", "lxc.arch = %s", is_32bit(b->spec->architecture) ? "linux32" : "linux64");
    return include_snippets(b, err);
}
