/* Which extended attributes of a file travel with it. Pure. */
#ifndef COVEY_SERVER_MODEL_FILE_ATTRIBUTES_H
#define COVEY_SERVER_MODEL_FILE_ATTRIBUTES_H

#include "proto/core/core.h"

#define ATTRIBUTE_CAPABILITY "security.capability"

/* Whether it is a label of a host's security policy, which means nothing on another host. */
static inline bool attribute_is_host_label(const char *name)
{
    return str_eq(name, "security.selinux") || str_eq(name, "security.sehash") || str_eq(name, "security.apparmor") ||
           str_eq(name, "security.ima") || str_eq(name, "security.evm") || str_prefix(name, "security.SMACK64") ||
           str_prefix(name, "security.bpf.");
}

/* Whether only the host's root can set it. */
static inline bool attribute_needs_privilege(const char *name)
{
    return str_prefix(name, "trusted.") || (str_prefix(name, "security.") && !str_eq(name, ATTRIBUTE_CAPABILITY));
}

/* Whether XFS shows an ACL under this name a second time, with the host's IDs. Removing it would remove the ACL. NFS
 * lists such a name for every file, and no other file system can store it. */
static inline bool attribute_is_acl_alias(const char *name)
{
    return str_prefix(name, "trusted.SGI_ACL_") || str_prefix(name, "system.nfs4_");
}

/* Whether it needs that privilege, and belongs to the file's data like Samba's security.NTACL. */
static inline bool attribute_is_privileged(const char *name)
{
    return attribute_needs_privilege(name) && !attribute_is_host_label(name) && !attribute_is_acl_alias(name);
}

/* Whether it is such an attribute, and only the host's root can see it. */
static inline bool attribute_is_hidden(const char *name)
{
    return str_prefix(name, "trusted.") && !attribute_is_acl_alias(name);
}

#endif
