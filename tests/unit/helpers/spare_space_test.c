/* The space below a machine's disk. The wrappers put a temporary file on a thin volume of device-mapper. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>

#include <cmocka.h>

#include "proto/core/core.h"
#include "server/helpers/machine/spare_space.h"
#include <linux/dm-ioctl.h>
#include <stdio.h>
#include <sys/ioctl.h>
#include <sys/sysmacros.h>
#include <unistd.h>

enum { BLOCK_BYTES = 64 << 10, POOL_SECTORS = 4096 * (BLOCK_BYTES / 512), MARGIN_BLOCKS = 4096 / 32 };

static const char *volume_type, *pool_status;

// NOLINTBEGIN(bugprone-reserved-identifier,cert-dcl37-c,cert-dcl51-cpp): the linker requires these names
int __wrap_access(const char *path, int mode);
int __wrap_open(const char *path, int flags);
int __wrap_open64(const char *path, int flags);
int __wrap_ioctl(int fd, unsigned long request, struct dm_ioctl *header);
int __real_access(const char *path, int mode);
int __real_open64(const char *path, int flags, int mode);

int __wrap_access(const char *path, int mode)
{
    return str_prefix(path, "/sys/dev/block/") ? 0 : __real_access(path, mode);
}

int __wrap_open64(const char *path, int flags)
{
    return __real_open64(str_eq(path, "/dev/mapper/control") ? "/dev/null" : path, flags, 0600);
}

int __wrap_open(const char *path, int flags)
{
    return __wrap_open64(path, flags);
}

int __wrap_ioctl(int fd, unsigned long request, struct dm_ioctl *header)
{
    struct dm_target_spec *target = (struct dm_target_spec *)(header + 1);
    const bool is_table = (header->flags & DM_STATUS_TABLE_FLAG) != 0;
    assert_true(request == DM_TABLE_STATUS && (is_table || header->dev == makedev(253, 300)));
    assert_true((header->flags & DM_NOFLUSH_FLAG) != 0);
    header->target_count = 1;
    target->length = POOL_SECTORS;
    snprintf(target->target_type, sizeof target->target_type, "%s", is_table ? volume_type : "thin-pool");
    snprintf((char *)(target + 1), header->data_size - sizeof *header - sizeof *target, "%s",
             is_table ? "253:300 7" : pool_status);
    return 0;
}
// NOLINTEND(bugprone-reserved-identifier,cert-dcl37-c,cert-dcl51-cpp)

static int64_t measure(const char *type, const char *status)
{
    FILE *disk = tmpfile();
    assert_non_null(disk);
    volume_type = type;
    pool_status = status;
    const int64_t spare = spare_space__measure(fileno(disk));
    assert_int_equal(fclose(disk), 0);
    return spare;
}

static void thin_pool_limits_the_space(void **state)
{
    assert_int_equal(measure("thin", "3 20/1024 3958/4096 - rw discard_passdown error_if_no_space - 256 "),
                     (4096 - 3958 - MARGIN_BLOCKS) * BLOCK_BYTES);
    assert_true(measure("thin", "3 20/1024 3969/4096 - rw discard_passdown error_if_no_space - 256 ") < 0);
    assert_true(measure("thin", "3 20/1024 4096/4096 - out_of_data_space discard_passdown error_if_no_space - 256 ") <
                0);
}

static void full_metadata_counts_as_a_full_pool(void **state)
{
    assert_true(measure("thin", "3 1000/1024 10/4096 - rw discard_passdown error_if_no_space - 256 ") < 0);
}

static void other_devices_have_the_space_of_their_file_system(void **state)
{
    assert_true(measure("linear", "3 20/1024 4096/4096 - rw ") > 0);
    assert_true(measure("thin", "Fail") > 0);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(thin_pool_limits_the_space),
        cmocka_unit_test(full_metadata_counts_as_a_full_pool),
        cmocka_unit_test(other_devices_have_the_space_of_their_file_system),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
