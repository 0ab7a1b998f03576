/* Actions: the commands that covey advises, as data. The CLI shows an action as a command, and the web UI as a button.
 * advice.h puts them into sentences. Pure. */
#ifndef COVEY_SERVER_MODEL_ACTIONS_H
#define COVEY_SERVER_MODEL_ACTIONS_H

#include "covey/v1/diagnosis.pb-c.h"
#include "proto/core/core.h"

/* Each has a row in actions.c, which shows the fields that it takes. The numbers are not stored. */
enum action_type {
    ACTION_NONE,
    ACTION_ACKNOWLEDGE,
    ACTION_ACL_EDIT,
    ACTION_ACL_RULE_ADD,
    ACTION_ACME_RENEW,
    ACTION_ADMIN_RECOVER,
    ACTION_ADMIN_RESCUE,
    ACTION_ALERT_SET,
    ACTION_ALERT_TEST,
    ACTION_BACKUP_CONFIRM,
    ACTION_BACKUP_CREATE,
    ACTION_BACKUP_LIST,
    ACTION_BACKUP_PRUNE,
    ACTION_BACKUP_REHEARSE,
    ACTION_BACKUP_RESTORE,
    ACTION_BACKUP_TARGET_ADD,
    ACTION_BACKUP_TARGET_EDIT,
    ACTION_BACKUP_VERIFY,
    ACTION_BRIDGE_CONFIG,
    ACTION_CEPH_ADD,
    ACTION_CEPH_ADD_CEPHFS,
    ACTION_CEPH_REMOVE,
    ACTION_CEPH_REMOVE_HOST,
    ACTION_CEPH_REPLACE,
    ACTION_CEPH_STATUS,
    ACTION_CLUSTER_EVACUATE,
    ACTION_CLUSTER_FORM,
    ACTION_CLUSTER_GIVE_UP,
    ACTION_CLUSTER_REBOOT,
    ACTION_CLUSTER_REMOVE,
    ACTION_CLUSTER_RESTORE,
    ACTION_CLUSTER_RESUME_FAILOVER,
    ACTION_CLUSTER_UPDATE_CERTIFICATE,
    ACTION_CLUSTER_WHAT_IF,
    ACTION_CONFIG_DEVICE_ADD,
    ACTION_CONFIG_DEVICE_OVERRIDE,
    ACTION_CONFIG_DEVICE_REMOVE,
    ACTION_CONFIG_DEVICE_SET,
    ACTION_CONFIG_EDIT,
    ACTION_CONFIG_SET,
    ACTION_CONFIG_SHOW,
    ACTION_CONFIG_UNSET,
    ACTION_CONSOLE,
    ACTION_DELETE,
    ACTION_DOCTOR,
    ACTION_EXPORT,
    ACTION_FILE_PULL,
    ACTION_FORWARD_EDIT,
    ACTION_IMAGE_DELETE,
    ACTION_INFO,
    ACTION_LOAD_BALANCER_EDIT,
    ACTION_LOAD_BALANCER_INFO,
    ACTION_LOAD_BALANCER_LIST,
    ACTION_LOGS,
    ACTION_MOVE,
    ACTION_NETWORK_DELETE,
    ACTION_NETWORK_SET,
    ACTION_NETWORK_SHOW,
    ACTION_NETWORK_UNSET,
    ACTION_OPERATION_DELETE,
    ACTION_OPERATION_LIST,
    ACTION_PROFILE_EDIT,
    ACTION_PROFILE_SET,
    ACTION_PROFILE_UNSET,
    ACTION_PROJECT_SET,
    ACTION_PROTECT,
    ACTION_REPLICA_LIST,
    ACTION_REPLICA_PROMOTE,
    ACTION_REPLICA_UPDATE,
    ACTION_REPLICA_VERIFY,
    ACTION_RESTART,
    ACTION_SNAPSHOT_RESTORE,
    ACTION_START,
    ACTION_STATUS,
    ACTION_STOP,
    ACTION_STORAGE_CREATE,
    ACTION_STORAGE_DELETE,
    ACTION_STORAGE_INFO,
    ACTION_STORAGE_LIST,
    ACTION_STORAGE_SET,
    ACTION_STORAGE_SHOW,
    ACTION_TRUST_REMOVE,
    ACTION_UNEXPOSE,
    ACTION_UNPAUSE,
    ACTION_VOLUME_DELETE,
    ACTION_VOLUME_EXPORT,
    ACTION_VOLUME_FILE_PULL,
    ACTION_VOLUME_RESTORE,
    ACTION_WARNING_DELETE,
    ACTION_WARNING_LIST,
    ACTION_ZONE_RECORD_DELETE,
    ACTION_ZONE_RECORD_EDIT,
    ACTION_ZONE_RECORD_LIST,
    ACTION_TYPE_END
};

enum { ACTION_SETTINGS_MAX = 3 };

/* As the value of a name: the reader chooses it, and the command has a placeholder such as MEMBER. */
#define READER_CHOOSES ""

/* All texts are plain values without quoting, and NULL where the command has no such object. */
struct advised_action {
    enum action_type type;
    const char *project; /* NULL or empty means "default" */
    const char *instance;
    const char *pool, *volume;
    const char *member; /* an argument if the type takes one, and otherwise --target */
    const char *backup_target;
    const char *name;  /* of any other object; with `instance` or `volume`, of a snapshot */
    const char *part;  /* of that object, such as a device, a record or a listen address */
    const char *flags; /* without dashes, separated by spaces: "in-place before=TIME" */
    struct action_setting {
        const char *key, *value;
        const char *placeholder; /* instead of a value that the reader chooses, such as "SIZE" */
    } config[ACTION_SETTINGS_MAX];
};

/* The command line for a POSIX shell, beginning with "covey". */
char *action_command_line(const struct advised_action *action, struct arena *arena);
/* The public form, which includes the command line. It borrows nothing from `action`. */
Covey__V1__AdvisedAction *action_message(const struct advised_action *action, struct arena *arena);
/* ACTION_NONE for a command that this version does not know. */
enum action_type action_type_of(const Covey__V1__AdvisedAction *message);

/* The text as one word of a POSIX shell. */
const char *shell_word(const char *text, struct arena *arena);

#endif
