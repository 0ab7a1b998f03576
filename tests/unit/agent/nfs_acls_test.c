/* Which NFSv4 ACLs a copy would lose. */
#include "server/agent/storage/nfs_acls.h"

#include <setjmp.h>
#include <stdarg.h>

#include <cmocka.h>

#define NUMBER(byte) "\0\0\0" byte
#define ENTRY(type, flags, length, name) NUMBER(type) NUMBER(flags) NUMBER("\7") NUMBER(length) name
#define OWNER ENTRY("\0", "\0", "\6", "OWNER@\0\0")
#define USER ENTRY("\0", "\0", "\4", "1000")
#define INHERITED_USER ENTRY("\0", "\x80", "\4", "1000")
#define DENIED_USER ENTRY("\1", "\0", "\4", "1000")
#define GROUP ENTRY("\0", "\x40", "\4", "1000")
// NOLINTBEGIN(bugprone-macro-parentheses): `entries` is joined to a string literal
#define ACL(count, entries)                                                                                            \
    (struct nfs_acl)                                                                                                   \
    {                                                                                                                  \
        (const uint8_t *)NUMBER(count) entries, sizeof(NUMBER(count) entries) - 1                                      \
    }
// NOLINTEND(bugprone-macro-parentheses)

static void only_new_names_count(void **state)
{
    const struct nfs_acl plain = ACL("\1", OWNER), named = ACL("\2", OWNER USER);
    assert_false(nfs_acl__adds_names(plain, named));
    assert_true(nfs_acl__adds_names(named, plain));
    assert_false(nfs_acl__adds_names(ACL("\2", OWNER INHERITED_USER), named));
    assert_true(nfs_acl__adds_names(ACL("\2", OWNER DENIED_USER), named));
    assert_true(nfs_acl__adds_names(ACL("\2", OWNER GROUP), named));
}

static void truncated_values_are_not_read_beyond_their_end(void **state)
{
    const struct nfs_acl plain = ACL("\1", OWNER), named = ACL("\2", OWNER USER);
    for (size_t size = 0; size < named.size; size++) {
        assert_false(nfs_acl__adds_names((struct nfs_acl){named.data, size}, plain));
    }
}

int main(void)
{
    const struct CMUnitTest tests[] = {cmocka_unit_test(only_new_names_count),
                                       cmocka_unit_test(truncated_values_are_not_read_beyond_their_end)};
    return cmocka_run_group_tests(tests, NULL, NULL);
}
