/* See conditions.h. */
#include "conditions.h"

#include "proto/core/url.h"
#include "server/model/advice.h"
#include "server/model/culprits.h"
#include <stdcountof.h>
#include <string.h>

#define ACTIONS(...) ((const struct advised_action[]){__VA_ARGS__})
/* The fields of an action may be one of the variables that resolve() knows. */
#define OWN_INSTANCE .project = "{project}", .instance = "{name}"
#define OWN_DATA .project = "{project}", .instance = "{instance}", .pool = "{pool}", .volume = "{volume}"
#define OWN_NETWORK .project = "{project}", .name = "{name}"
#define OWN_POOL .pool = "{name}", .member = "{target}"

#define POOL_SPACE_ADVICE                                                                                              \
    .fix = "See what uses the pool with {}. Enlarge its disk, or move instances to another pool.",                     \
    .last_resort = "Delete instances, snapshots or images that you no longer need. Their data is then gone.",          \
    .actions = ACTIONS({ACTION_STORAGE_INFO, OWN_POOL})

static const struct condition_kind kinds[WARNING_KIND_END] = {
    [WARNING_OFFLINE_MEMBER] =
        {.check = "member",
         .name = "Offline cluster member",
         .fix = "Bring {member} back: check its power and its network, and run \"systemctl status covey\" there.",
         .last_resort = "If the host is lost for good, switch it off, and run {}. That deletes the instances and "
                        "volumes that exist only there.",
         .actions = ACTIONS({ACTION_CLUSTER_REMOVE, .member = "{member}", .flags = "force host-is-off"}),
         .severity = WARNING_LOW,
         .names_object = true},
    [WARNING_MEMBER_UNREACHABLE] = {.check = "member-unreachable",
                                    .name = "Cluster member cannot be reached",
                                    .fix = "Open the port of the cluster address in the firewall of {member}, and in "
                                           "the network between the members.",
                                    .severity = WARNING_HIGH,
                                    .names_object = true,
                                    .periodic = true},
    [WARNING_TIME_SKEW] = {.check = "clock",
                           .name = "Time skew detected between leader and local",
                           .fix =
                               "Synchronize the clocks of all members, for example with \"timedatectl set-ntp true\".",
                           .severity = WARNING_MODERATE,
                           .names_object = true},
    [WARNING_AUTOSTART] = {.check = "autostart",
                           .name = "Failed to autostart instance",
                           .fix = "Correct the reported error. If a pool, interface or device was missing, the "
                                  "instance then starts automatically. Otherwise run {}.",
                           .actions = ACTIONS({ACTION_START, OWN_INSTANCE}),
                           .severity = WARNING_MODERATE},
    [WARNING_NETWORK_UNAVAILABLE] =
        {.check = "network",
         .name = "Network unavailable",
         .fix =
             "Repair the network's interfaces and programs on {member}; \"journalctl -u covey\" there has the details.",
         .severity = WARNING_HIGH},
    [WARNING_POOL_UNAVAILABLE] =
        {.check = "pool-unavailable",
         .name = "Storage pool unavailable",
         .fix =
             "Attach and mount the source that {} names. If it is there, remove the cause that the description gives.",
         .last_resort = "If the disk of a local pool is lost for good, run {}. The instances and volumes that were on "
                        "it must then be restored from their copies.",
         .actions = ACTIONS({ACTION_STORAGE_SHOW, OWN_POOL}, {ACTION_STORAGE_CREATE, OWN_POOL, .flags = "recreate",
                                                              .config = {{"source", .placeholder = "NEW-DISK"}}}),
         .severity = WARNING_HIGH,
         .periodic = true},
    [WARNING_ADDRESS_UNAVAILABLE] = {.check = "address",
                                     .name = "Address unavailable",
                                     .fix = "Give the host that address, and free the port. If it is the address for "
                                            "clients, you can also choose another one with {}.",
                                     .actions = ACTIONS({ACTION_CONFIG_SET, .member = "{target}",
                                                         .config = {{"core.https_address", .placeholder = "ADDRESS"}}}),
                                     .severity = WARNING_HIGH},
    [WARNING_REPLICAS_MISSING] = {.check = "replica-missing",
                                  .name = "Instance lacks replicas",
                                  .fix = "Correct the reported error, and run {}.",
                                  .actions = ACTIONS({ACTION_REPLICA_UPDATE, OWN_INSTANCE}),
                                  .severity = WARNING_MODERATE,
                                  .names_object = true},
    [WARNING_REPLICA_STARTED] = {.check = "failover",
                                 .name = "Instance was started from a replica",
                                 .fix = "Check that {name} has the data that you need. To close this report, run {}.",
                                 .actions = ACTIONS({ACTION_ACKNOWLEDGE, .name = "{uuid}"}),
                                 .severity = WARNING_MODERATE,
                                 .names_object = true,
                                 .event = true},
    [WARNING_LOST_COPY] =
        {.check = "lost-copy",
         .name = "Old copy remains after a failover",
         .fix = "Copy the files that you need from {name}. This report ends when you delete that instance.",
         .last_resort = "When you need nothing more from {name}, run {}. That deletes its files, snapshots and "
                        "backups, but not its custom volumes.",
         .actions = ACTIONS({ACTION_DELETE, OWN_INSTANCE}),
         .severity = WARNING_LOW,
         .periodic = true},
    [WARNING_UNLISTED_DATA] =
        {.check = "unlisted-data",
         .name = "Data is newer than the recovered database",
         .fix = "Run {}, which continues with the newer data, and keeps the older as a copy with the suffix -lost.",
         .last_resort = "To continue with the older data instead, run {}. The newer data then stays on disk until you "
                        "recover it as a copy, and delete that.",
         .actions = ACTIONS({ACTION_ADMIN_RECOVER}, {ACTION_WARNING_DELETE, .name = "{uuid}"}),
         .severity = WARNING_HIGH,
         .names_object = true},
    [WARNING_JOB_BLOCKS] = {.check = "job",
                            .name = "Automatic work is blocked",
                            .fix = "That work cannot be cancelled. To see what it waits for, run {}.",
                            .actions = ACTIONS({ACTION_OPERATION_LIST, .flags = "all-projects"}),
                            .next = "covey goes on with the other instances.",
                            .severity = WARNING_MODERATE},
    [WARNING_IMAGES_LOST] = {.check = "images-lost",
                             .name = "Image files of a member were lost",
                             .fix = "Import the images that no other member has, and run {}.",
                             .actions = ACTIONS({ACTION_ACKNOWLEDGE, .name = "{uuid}"}),
                             .severity = WARNING_MODERATE,
                             .event = true},
    [WARNING_BACKUPS_LOST] = {.check = "backups-lost",
                              .name = "Backups of a member were lost",
                              .fix = "Create new backups, and run {}.",
                              .actions = ACTIONS({ACTION_ACKNOWLEDGE, .name = "{uuid}"}),
                              .severity = WARNING_HIGH,
                              .event = true},
    [WARNING_DISK_LOST] = {.check = "disk-lost",
                           .name = "Data was lost with a disk",
                           .fix = "{} lists what the pool has. If an instance has a replica and has not failed over, "
                                  "first run {}, because a replica can be newer than any backup. Bring each other lost "
                                  "instance or volume back with {}, or delete it. Then run {}.",
                           .actions = ACTIONS({ACTION_STORAGE_INFO, OWN_POOL},
                                              {ACTION_REPLICA_PROMOTE, .instance = READER_CHOOSES},
                                              {ACTION_BACKUP_RESTORE, .backup_target = READER_CHOOSES,
                                               .instance = READER_CHOOSES, .flags = "in-place"},
                                              {ACTION_ACKNOWLEDGE, .name = "{uuid}"}),
                           .severity = WARNING_HIGH,
                           .event = true},
    [WARNING_SILENT_CHANGE] = {.check = "silent-change",
                               .name = "Files have changed without a recorded write",
                               .fix = "Check the named files and the disks of their storage pool. Restore a damaged "
                                      "file from an earlier backup. Then run {}.",
                               .actions = ACTIONS({ACTION_ACKNOWLEDGE, .name = "{uuid}"}),
                               .severity = WARNING_HIGH,
                               .names_object = true,
                               .event = true},
    [WARNING_AUDIT] = {.check = "audit",
                       .name = "Audit log cannot be written",
                       .fix = "Free disk space in the member's state directory, or repair its disk.",
                       .severity = WARNING_HIGH},
    [WARNING_ACME] = {.check = "acme",
                      .name = "ACME certificate was not obtained",
                      .fix = "Correct the reported error, and run {} to order the certificate at once.",
                      .actions = ACTIONS({ACTION_ACME_RENEW}),
                      .severity = WARNING_HIGH,
                      .periodic = true},
    [WARNING_ALERT_RECEIVER] = {.check = "alerts",
                                .name = "Alerts are not delivered",
                                .fix =
                                    "Run {} to see the receiver's response, and correct the receiver or its settings.",
                                .actions = ACTIONS({ACTION_ALERT_TEST}),
                                .next = "covey keeps the messages, and tries again.",
                                .severity = WARNING_HIGH,
                                .names_object = true,
                                .periodic = true},
    [WARNING_BACKUP_LATE] = {.check = "backup",
                             .name = "Scheduled backup is late or has failed",
                             .fix =
                                 "Correct the reported error. To have a backup before the next scheduled one, run {}.",
                             .actions = ACTIONS({ACTION_BACKUP_CREATE, .backup_target = READER_CHOOSES, OWN_DATA}),
                             .severity = WARNING_HIGH,
                             .periodic = true},
    [WARNING_BACKUP_FUTURE] =
        {.check = "backup-clock",
         .name = "A backup is dated in the future",
         .fix = "Correct the leader's clock. If the clock is right, create a new backup.",
         .last_resort = "Once the new backup exists, delete those that {} marks as future. Their data is then gone.",
         .actions = ACTIONS({ACTION_BACKUP_LIST}),
         .severity = WARNING_MODERATE,
         .periodic = true},
    [WARNING_BACKUP_EMPTIED] =
        {.check = "backup-emptied",
         .name = "Data has disappeared since an earlier backup",
         .fix = "If the data is needed, bring it back from the named backup; the next backup with contents ends this "
                "report. If it was removed on purpose, set protection.keep_last_contents=false.",
         .last_resort = "Delete the named backup, which is the last one that has the data.",
         .severity = WARNING_HIGH,
         .periodic = true},
    [WARNING_BACKUP_FLAWED] = {.check = "backup-flawed",
                               .name = "The last backup is inconsistent or incomplete",
                               .fix = "Remove the reported cause, and run {}.",
                               .actions = ACTIONS({ACTION_BACKUP_CREATE, .backup_target = READER_CHOOSES, OWN_DATA}),
                               .severity = WARNING_HIGH,
                               .periodic = true},
    [WARNING_BACKUP_PLAIN] = {.check = "backup-unencrypted",
                              .name = "Backups are not encrypted",
                              .fix = "Give the target an encryption_key, or set that to none.",
                              .severity = WARNING_MODERATE,
                              .periodic = true},
    [WARNING_REPLICA_EMPTIED] = {.check = "replica-emptied",
                                 .name = "Replicated data was emptied",
                                 .fix = "If the data is needed, restore the named snapshot.",
                                 .last_resort = "Delete the snapshot, which has the last replicated contents.",
                                 .severity = WARNING_HIGH,
                                 .periodic = true},
    [WARNING_REPLICA_UNVERIFIED] = {.check = "replica-unverified",
                                    .name = "Replica verification has failed",
                                    .fix = "Correct the reported error, and run {}.",
                                    .actions = ACTIONS({ACTION_REPLICA_VERIFY, OWN_INSTANCE}),
                                    .severity = WARNING_MODERATE,
                                    .names_object = true},
    [WARNING_SCHEDULE_NEVER_FIRES] = {.check = "schedule-never-fires",
                                      .name = "Schedule never fires",
                                      .fix =
                                          "Correct the day or the month. To turn the schedule off, set it to @never.",
                                      .severity = WARNING_MODERATE,
                                      .periodic = true},
    [WARNING_BACKUP_DAMAGED] = {.check = "backup-damage",
                                .name = "Backups are damaged",
                                .fix = "Check the target's storage, create new backups, and run {}.",
                                .last_resort =
                                    "Delete the backups that remain damaged. Their undamaged files are then gone too.",
                                .actions = ACTIONS({ACTION_BACKUP_VERIFY, .backup_target = READER_CHOOSES}),
                                .severity = WARNING_HIGH,
                                .names_object = true,
                                .periodic = true},
    [WARNING_BACKUP_MAINTENANCE] = {.check = "backup-maintenance",
                                    .name = "Verification or pruning of backups is overdue or has failed",
                                    .fix = "Correct the reported error, and run {} or {}.",
                                    .actions = ACTIONS({ACTION_BACKUP_VERIFY, .backup_target = READER_CHOOSES},
                                                       {ACTION_BACKUP_PRUNE, .backup_target = READER_CHOOSES}),
                                    .severity = WARNING_MODERATE,
                                    .names_object = true,
                                    .periodic = true},
    [WARNING_SCHEDULE] =
        {.check = "schedule",
         .name = "Scheduled work has failed",
         .fix = "Correct the reported error. Doing the same work by hand, such as a snapshot, ends this condition.",
         .next = "covey tries again at the next scheduled time.",
         .severity = WARNING_MODERATE},
    [WARNING_BACKUP_REHEARSAL] = {.check = "rehearsal",
                                  .name = "Rehearsal of a backup has failed",
                                  .fix = "Correct the reported error, and run {}.",
                                  .actions =
                                      ACTIONS({ACTION_BACKUP_REHEARSE, .backup_target = READER_CHOOSES, OWN_INSTANCE}),
                                  .severity = WARNING_HIGH},
    [WARNING_RESTORE_UNCONFIRMED] = {.check = "restore-unconfirmed",
                                     .name = "Restore from backups is not confirmed",
                                     .fix = "Make sure that the old cluster is off, and run {}.",
                                     .actions = ACTIONS({ACTION_BACKUP_CONFIRM}),
                                     .severity = WARNING_MODERATE,
                                     .periodic = true},
    [WARNING_STORED_VALUE] = {.check = "stored-value",
                              .name = "Stored value is no longer valid",
                              .fix = "Correct or unset the named key.",
                              .severity = WARNING_LOW},
    [WARNING_SIZE_IGNORED] =
        {.check = "size-ignored",
         .name = "Sizes have no effect",
         .fix = "Move them to a pool that enforces sizes, such as one with the driver btrfs, or remove their sizes.",
         .severity = WARNING_LOW,
         .periodic = true},
    [WARNING_PENDING_OPTION] = {.check = "pending-option",
                                .name = "Option takes effect at the next start",
                                .fix = "Unset the option if it is not wanted. Otherwise run {}.",
                                .actions = ACTIONS({ACTION_RESTART, OWN_INSTANCE}),
                                .severity = WARNING_MODERATE,
                                .periodic = true},
    [WARNING_OUTDATED_START] = {.check = "outdated-start",
                                .name = "Restart needed after the upgrade",
                                .fix = "Run {}.",
                                .actions = ACTIONS({ACTION_RESTART, OWN_INSTANCE}),
                                .severity = WARNING_MODERATE,
                                .periodic = true},
    [WARNING_INACTIVE_KEYS] = {.check = "inactive-keys",
                               .name = "Stored configuration is inactive",
                               .fix = "Set the keys again, or unset them.",
                               .severity = WARNING_MODERATE},
    [WARNING_MAAS_UNREACHABLE] = {.check = "maas",
                                  .name = "Unable to connect to MAAS",
                                  .fix =
                                      "Check the MAAS server. If a setting is wrong, correct it with {}, or with {}.",
                                  .actions =
                                      ACTIONS({ACTION_CONFIG_SET, .config = {{"maas.api.url", .placeholder = "URL"},
                                                                             {"maas.api.key", .placeholder = "KEY"}}},
                                              {ACTION_CONFIG_SET, .member = "{target}",
                                               .config = {{"maas.machine", .placeholder = "NAME"}}}),
                                  .severity = WARNING_MODERATE},
    [WARNING_MAAS_DEVICE] = {.check = "maas-device",
                             .name = "MAAS refused a change of a device",
                             .fix = "Remove the conflict in MAAS, or choose another subnet or address with {}.",
                             .actions = ACTIONS({ACTION_CONFIG_DEVICE_SET, OWN_INSTANCE, .part = READER_CHOOSES,
                                                 .config = {{READER_CHOOSES, .placeholder = "VALUE"}}}),
                             .severity = WARNING_MODERATE},
    [WARNING_OVN_UNREACHABLE] =
        {.check = "ovn",
         .name = "Unable to connect to OVN",
         .fix = "Start the northbound database, or correct its address with {}. If the database has only one host and "
                "was created again, repeat the installation's \"ovn-nbctl set-connection\" there.",
         .actions =
             ACTIONS({ACTION_CONFIG_SET, .config = {{"network.ovn.northbound_connection", .placeholder = "ADDRESS"}}}),
         .severity = WARNING_HIGH},
    [WARNING_BGP_UNAVAILABLE] = {.check = "bgp",
                                 .name = "BGP unavailable",
                                 .fix = "Install the package bird2 on {member}, and check core.bgp_address with {}.",
                                 .actions = ACTIONS({ACTION_CONFIG_SHOW, .member = "{target}"}),
                                 .severity = WARNING_HIGH},
    [WARNING_INSTANCE_NOT_RUNNING] = {.check = "instance",
                                      .name = "Instance should run but does not",
                                      .fix = "Correct the reported error, and run {}.",
                                      .actions = ACTIONS({ACTION_START, OWN_INSTANCE}),
                                      .severity = WARNING_HIGH,
                                      .periodic = true},
    [WARNING_APPLICATION_UNHEALTHY] = {.check = "application",
                                       .name = "Application is unhealthy",
                                       .fix = "Look for the cause with {}.",
                                       .actions = ACTIONS({ACTION_CONSOLE, OWN_INSTANCE, .flags = "show-log"}),
                                       .severity = WARNING_HIGH},
    [WARNING_DEVICE] = {.check = "device",
                        .name = "Device is not applied",
                        .fix = "Correct the reported error, and run {}.",
                        .actions = ACTIONS({ACTION_RESTART, OWN_INSTANCE}),
                        .severity = WARNING_HIGH},
    [WARNING_CHANGE_PENDING] = {.check = "change",
                                .name = "Change is not in effect",
                                .fix = "Correct the reported error, or undo the change.",
                                .next = "covey keeps trying, but interrupts a device at most three times.",
                                .severity = WARNING_MODERATE,
                                .periodic = true},
    [WARNING_GUEST_SETUP] = {.check = "guest",
                             .name = "Guest is not set up",
                             .fix = "Correct the reported error, and run {}.",
                             .actions = ACTIONS({ACTION_RESTART, OWN_INSTANCE}),
                             .severity = WARNING_HIGH,
                             .periodic = true},
    [WARNING_CRASH_CONSISTENT] =
        {.check = "crash-consistent",
         .name = "Copies of a virtual machine are only crash-consistent",
         .fix =
             "Run covey's agent or qemu-guest-agent in the guest, or repair that agent. To accept such copies, run {}.",
         .actions = ACTIONS({ACTION_CONFIG_SET, OWN_INSTANCE, .config = {{"agent.freeze", "false"}}}),
         .severity = WARNING_LOW,
         .periodic = true},
    [WARNING_NETWORK_RULES] =
        {.check = "network-rules",
         .name = "Network rules are not applied",
         .fix = "Correct the reported error on {member}; \"journalctl -u covey\" there has the details.",
         .severity = WARNING_HIGH},
    [WARNING_UPLINK] = {.check = "uplink",
                        .name = "OVN uplink is unavailable",
                        .fix = "Restore the interface that {} names.",
                        .actions = ACTIONS({ACTION_NETWORK_SHOW, OWN_NETWORK, .member = "{target}"}),
                        .severity = WARNING_HIGH,
                        .periodic = true},
    [WARNING_OVERLAY] = {.check = "overlay",
                         .name = "Overlay passes no packets",
                         .fix = "Allow the overlay's UDP port between the members; {} has its settings.",
                         .actions = ACTIONS({ACTION_NETWORK_SHOW, OWN_NETWORK}),
                         .severity = WARNING_HIGH},
    [WARNING_LAN] = {.check = "lan",
                     .name = "Member is not on the LAN",
                     .fix = "Connect the bridge that {} names.",
                     .actions = ACTIONS({ACTION_NETWORK_SHOW, OWN_NETWORK, .member = "{target}"}),
                     .severity = WARNING_HIGH},
    [WARNING_FAILOVER_ADDRESS] = {.check = "failover-address",
                                  .name = "Failover address at risk",
                                  .fix = "Connect at least two members to the address's LAN, and give each an "
                                         "address in its subnet.",
                                  .severity = WARNING_HIGH,
                                  .periodic = true},
    [WARNING_BACKEND] = {.check = "backend",
                         .name = "Backend is unavailable",
                         .fix = "Start the service in the backend's instance; {} shows the addresses.",
                         .actions = ACTIONS({ACTION_LOAD_BALANCER_LIST, OWN_NETWORK}),
                         .severity = WARNING_MODERATE,
                         .periodic = true},
    [WARNING_FORWARDING] =
        {.check = "forwarding",
         .name = "Published address does not reach its target",
         .fix =
             "Allow forwarding to and from the interface {name} in the firewall and the sysctl settings of {member}.",
         .severity = WARNING_HIGH,
         .periodic = true},
    [WARNING_FIREWALL] = {.check = "firewall",
                          .name = "Another firewall blocks covey's traffic",
                          .fix = "Allow the traffic in the firewall of {member}.",
                          .severity = WARNING_HIGH,
                          .periodic = true},
    [WARNING_SUBNET_OVERLAP] = {.check = "subnet-overlap",
                                .name = "Subnets overlap",
                                .fix = "Give the network a subnet that no other network and no host uses.",
                                .severity = WARNING_MODERATE,
                                .periodic = true},
    [WARNING_OVN_VERSION] = {.check = "ovn-version",
                             .name = "OVN is too old",
                             .fix = "Upgrade OVN, for example with \"apt install ovn-central ovn-host\".",
                             .severity = WARNING_HIGH},
    [WARNING_OVN_SERVERS] =
        {.check = "ovn-servers",
         .name = "A server of OVN's databases has failed",
         .fix = "Run \"systemctl start ovn-central\" on that server's host, and check its network. "
                "If the host has lost its disk, do not just start it, but replace it as the manual describes.",
         .severity = WARNING_MODERATE,
         .periodic = true},
    [WARNING_OVN_STALLED] = {.check = "ovn-stalled",
                             .name = "OVN does not apply changes",
                             .fix = "On {member}, check the address with \"ovs-vsctl get Open_vSwitch . "
                                    "external_ids:ovn-remote\", and run \"systemctl restart ovn-controller\".",
                             .severity = WARNING_HIGH,
                             .periodic = true},
    [WARNING_RECOVERY_FILE] = {.check = "recovery-file",
                               .name = "Recovery description is outdated",
                               .fix = "Make the volume writable and free some space in its pool; {} shows the pools.",
                               .actions = ACTIONS({ACTION_STORAGE_LIST}),
                               .severity = WARNING_MODERATE},
    [WARNING_VOLUME_INCOMPLETE] =
        {.check = "volume",
         .name = "Volume change is incomplete",
         .fix = "Correct the reported error on {member}; \"journalctl -u covey\" there has the details.",
         .severity = WARNING_MODERATE},
    [WARNING_UNRESTRICTED_OPERATORS] = {.check = "roles",
                                        .name = "Group operates an unrestricted project",
                                        .fix = "Set restricted=true in the project.",
                                        .severity = WARNING_MODERATE,
                                        .periodic = true},
    [WARNING_SHUTDOWN_EVACUATION] = {.check = "shutdown",
                                     .name = "Cluster member was not evacuated at its shutdown",
                                     .fix = "Correct the reported error before the next reboot, and run {}.",
                                     .actions = ACTIONS({ACTION_ACKNOWLEDGE, .name = "{uuid}"}),
                                     .severity = WARNING_LOW,
                                     .event = true},
    [WARNING_OIDC_PROVIDER] =
        {.check = "oidc",
         .name = "OIDC provider unavailable",
         .fix = "Check the provider and oidc.ca_cert; \"journalctl -u covey\" on {member} has the details.",
         .severity = WARNING_MODERATE},
    [WARNING_AWAITS_RESTORE] = {.check = "restore",
                                .name = "Cluster member awaits a restore",
                                .fix = "When the host is ready for instances, run {}.",
                                .actions = ACTIONS({ACTION_CLUSTER_RESTORE, .member = "{member}"}),
                                .severity = WARNING_MODERATE,
                                .names_object = true,
                                .periodic = true},
    [WARNING_INSTANCE_STRANDED] = {.check = "instance-down",
                                   .name = "Instance is down with its member",
                                   .fix = "Run {}.",
                                   .actions = ACTIONS({ACTION_CLUSTER_RESTORE, .member = "{member}"}),
                                   .severity = WARNING_HIGH,
                                   .periodic = true},
    [WARNING_POOL_ERRORED] = {.check = "pool-errored",
                              .name = "Storage pool is errored",
                              .fix = "Correct the reported error, and repeat the command that has failed.",
                              .last_resort = "To give the pool up, run {}. That removes it from all members.",
                              .actions = ACTIONS({ACTION_STORAGE_DELETE, .pool = "{name}"}),
                              .severity = WARNING_HIGH,
                              .periodic = true},
    [WARNING_NETWORK_ERRORED] = {.check = "network-errored",
                                 .name = "Network is errored",
                                 .fix = "Correct the reported error, and repeat the command that has failed.",
                                 .last_resort = "To give the network up, run {}. That removes it from all members.",
                                 .actions = ACTIONS({ACTION_NETWORK_DELETE, OWN_NETWORK}),
                                 .severity = WARNING_HIGH,
                                 .periodic = true},
    [WARNING_REPLICAS_IMPOSSIBLE] = {.check = "replica-impossible",
                                     .name = "Instance lacks replicas",
                                     .fix = "Remove the reported obstacle.",
                                     .last_resort =
                                         "To do without replicas, run {}. The instance then cannot fail over.",
                                     .actions = ACTIONS(
                                         {ACTION_CONFIG_SET, OWN_INSTANCE, .config = {{"replica.members", "0"}}}),
                                     .severity = WARNING_MODERATE,
                                     .periodic = true},
    [WARNING_REPLICA_UNUSABLE] = {.check = "replica-unusable",
                                  .name = "Replica is unusable",
                                  .fix = "Correct the reported error, and run {}.",
                                  .actions = ACTIONS({ACTION_REPLICA_UPDATE, OWN_INSTANCE}),
                                  .severity = WARNING_MODERATE,
                                  .periodic = true},
    [WARNING_FAILOVER_SUSPENDED] = {.check = "failover-suspended",
                                    .name = "Failover is suspended",
                                    .fix = "Boot {member}, which has the newest data.",
                                    .last_resort =
                                        "Run {}. That starts the instance from a replica, without its last changes.",
                                    .actions = ACTIONS({ACTION_REPLICA_PROMOTE, OWN_INSTANCE}),
                                    .severity = WARNING_MODERATE,
                                    .periodic = true},
    [WARNING_FAILOVER_UNFIT] = {.check = "failover-unfit",
                                .name = "Member cannot take over instances",
                                .fix = "Give {member} what the instances need, or change their devices.",
                                .next =
                                    "covey moves the replicas to a member that can run the instances, if there is one.",
                                .severity = WARNING_MODERATE,
                                .names_object = true,
                                .periodic = true},
    [WARNING_FAILOVER_OFF] = {.check = "failover-off",
                              .name = "Automatic failover is off",
                              .fix = "To have instances fail over after a minute, run {}.",
                              .actions = ACTIONS({ACTION_CONFIG_SET, .config = {{"cluster.healing_threshold", "60"}}}),
                              .severity = WARNING_LOW,
                              .periodic = true},
    [WARNING_REPLICA_STALE] = {.check = "replica",
                               .name = "Replica is late",
                               .fix = "Run {}; it updates the replicas or says why it cannot.",
                               .actions = ACTIONS({ACTION_REPLICA_UPDATE, OWN_INSTANCE}),
                               .severity = WARNING_MODERATE,
                               .periodic = true},
    [WARNING_POOL_FULL] = {.check = "pool",
                           .name = "Storage pool is almost full",
                           POOL_SPACE_ADVICE,
                           .severity = WARNING_MODERATE,
                           .names_object = true,
                           .periodic = true},
    [WARNING_POOL_FILLING] = {.check = "pool-filling",
                              .name = "Storage pool is filling up",
                              POOL_SPACE_ADVICE,
                              .severity = WARNING_MODERATE,
                              .names_object = true,
                              .periodic = true},
    [WARNING_LOOP_FILE] = {.check = "loop-file",
                           .name = "Loop file exceeds the host's disk",
                           .fix = "Free space on the disk of the state directory on {member}, or enlarge that disk.",
                           .severity = WARNING_MODERATE,
                           .names_object = true,
                           .periodic = true},
    [WARNING_POOL_UNWRITABLE] = {.check = "pool-write",
                                 .name = "Storage pool takes no writes",
                                 .fix = "Free some space or repair the disk; \"dmesg\" on {member} has the details. If "
                                        "the pool stays read-only, reboot the host.",
                                 .severity = WARNING_HIGH,
                                 .periodic = true},
    [WARNING_DISK_FAULT] = {.check = "disk-fault",
                            .name = "Disk needs attention",
                            .fix = "Replace the disk; \"dmesg\" on {member} has the details.",
                            .severity = WARNING_HIGH,
                            .names_object = true,
                            .periodic = true},
    [WARNING_POOL_DAMAGED] = {.check = "pool-damage",
                              .name = "Storage pool has lost data",
                              .fix = "Restore the damaged instances and volumes from their replicas or backups.",
                              .next = "covey places no new instances or replicas in the damaged pool.",
                              .severity = WARNING_HIGH,
                              .names_object = true,
                              .periodic = true},
    [WARNING_VOLUME_FULL] = {.check = "volume-full",
                             .name = "Volume is full or read-only",
                             .fix = "Raise the volume's size, or delete files in it that you no longer need.",
                             .severity = WARNING_MODERATE,
                             .periodic = true},
    [WARNING_DISK_FULL] = {.check = "disk",
                           .name = "Disk of the state directory is full",
                           .fix = "Free some space on that file system; \"du -xh --max-depth=2\" shows what uses it.",
                           .severity = WARNING_HIGH,
                           .periodic = true},
    [WARNING_PROGRAM] = {.check = "program",
                         .name = "Program is missing",
                         .fix = "Install the program's package with \"apt install\".",
                         .severity = WARNING_MODERATE,
                         .periodic = true},
    [WARNING_MACHINES] = {.check = "machines",
                          .name = "Virtual machines lack resources",
                          .fix = "Provide what is missing on {member}, or move its virtual machines.",
                          .severity = WARNING_MODERATE,
                          .periodic = true},
    [WARNING_MACHINE_STALLED] =
        {.check = "machine-paused",
         .name = "Virtual machine waits for its storage",
         .fix = "Free space in the machine's pool, or repair the pool.",
         .last_resort =
             "If the machine stays paused, run {}. Its guest then loses the data that it has not written yet.",
         .actions = ACTIONS({ACTION_RESTART, OWN_INSTANCE, .flags = "force"}),
         .next = "covey lets the machine continue as soon as its storage takes writes.",
         .severity = WARNING_HIGH,
         .periodic = true},
    [WARNING_CEPH] = {.check = "ceph",
                      .name = "Ceph is unhealthy",
                      .fix = "Repair the Ceph cluster; \"ceph health detail\" names the daemons and pools.",
                      .severity = WARNING_HIGH,
                      .periodic = true},
    [WARNING_LIVE_MOVE] = {.check = "live-move",
                           .name = "Live move is undecided",
                           .fix = "Restore the connection between {member} and the leader.",
                           .severity = WARNING_HIGH},
    [WARNING_KERNEL] = {.check = "kernel",
                        .name = "Kernel feature is missing",
                        .fix = "Boot a kernel that has the feature.",
                        .severity = WARNING_MODERATE,
                        .periodic = true},
    [WARNING_ID_RANGE] = {.check = "id-range",
                          .name = "ID range is not reserved",
                          .fix = "Add a range for root to /etc/subuid and /etc/subgid.",
                          .severity = WARNING_LOW,
                          .periodic = true},
    [WARNING_CERTIFICATE] = {.check = "certificate",
                             .name = "Certificate expires soon",
                             .fix = "Replace the certificate with {}.",
                             .actions = ACTIONS({ACTION_CLUSTER_UPDATE_CERTIFICATE}),
                             .severity = WARNING_MODERATE,
                             .periodic = true},
    /* Not periodic: a blocked member reports it too, and its restart must end that report. */
    [WARNING_VERSION] = {.check = "version",
                         .name = "Cluster members run different versions",
                         .fix = "Upgrade all members to the same version, for example with \"apt install covey\".",
                         .severity = WARNING_LOW,
                         .names_object = true},
    [WARNING_NAME_CONFLICT] = {.check = "name-conflict",
                               .name = "Instances share a DNS name",
                               .fix = "Rename one of the two instances.",
                               .severity = WARNING_MODERATE,
                               .periodic = true},
    [WARNING_ZONE_INCOMPLETE] = {.check = "zone",
                                 .name = "DNS zone leaves out records",
                                 .fix = "Correct or remove the conflicting record.",
                                 .severity = WARNING_MODERATE,
                                 .names_object = true},
    [WARNING_QUORUM] =
        {.check = "quorum",
         .name = "Quorum is at risk",
         .fix = "Bring offline members back. If the cluster has fewer than three members, add a host: run {} on a "
                "member, and {} on the new host. Members with the role database-client do not count.",
         .actions = ACTIONS({ACTION_CLUSTER_FORM}, {ACTION_CLUSTER_FORM, .flags = "join"}),
         .severity = WARNING_MODERATE,
         .periodic = true},
};

const struct condition_kind *condition_kind(enum warning_kind kind)
{
    return kind > 0 && kind < WARNING_KIND_END && kinds[kind].check != NULL ? &kinds[kind] : NULL;
}

enum warning_kind condition_kind_of_check(const char *check)
{
    for (enum warning_kind kind = 1; kind < WARNING_KIND_END; kind++) {
        if (kinds[kind].check != NULL && str_eq(kinds[kind].check, check)) {
            return kind;
        }
    }
    return 0;
}

const char *condition_manual(enum warning_kind kind, struct arena *arena)
{
    return arena_printf(arena, "%s#%s", "reference/conditions.md",
                        condition_kind(kind) != NULL ? kinds[kind].check : "conditions");
}

enum warning_severity condition_severity(enum warning_kind kind, int escalation)
{
    if (escalation > 0) {
        return WARNING_HIGH;
    }
    return condition_kind(kind) != NULL ? kinds[kind].severity : WARNING_LOW;
}

enum warning_severity warning_severity_of_name(const char *name)
{
    if (str_eq(name, warning_severity_name(WARNING_HIGH))) {
        return WARNING_HIGH;
    }
    return str_eq(name, warning_severity_name(WARNING_MODERATE)) ? WARNING_MODERATE : WARNING_LOW;
}

const char *warning_severity_name(enum warning_severity severity)
{
    static const char *const names[] = {
        [WARNING_LOW] = "low", [WARNING_MODERATE] = "moderate", [WARNING_HIGH] = "high"};
    return names[severity];
}

const char *condition_project(const struct condition *condition)
{
    const enum condition_object object = condition->object;
    if (object != CONDITION_INSTANCE && object != CONDITION_NETWORK && object != CONDITION_VOLUME) {
        return "";
    }
    return str_empty(condition->project) ? "default" : condition->project;
}

const char *condition_url(const struct condition *condition, struct arena *arena)
{
    const char *project = condition_project(condition), *name = condition->name;
    const char *query =
        str_empty(project) || str_eq(project, "default") ? "" : url_format(arena, "?project=%s", project);
    switch (condition->object) {
    case CONDITION_HOST:
        break;
    case CONDITION_MEMBER:
        return url_format(arena, "/1.0/cluster/members/%s", name);
    case CONDITION_INSTANCE:
        return arena_printf(arena, "%s%s", url_format(arena, "/1.0/instances/%s", name), query);
    case CONDITION_NETWORK:
        return arena_printf(arena, "%s%s", url_format(arena, "/1.0/networks/%s", name), query);
    case CONDITION_POOL:
        return url_format(arena, "/1.0/storage-pools/%s", name);
    case CONDITION_VOLUME:
        return arena_printf(arena, "%s%s",
                            url_format(arena, "/1.0/storage-pools/%s/volumes/custom/%s", condition->pool, name), query);
    case CONDITION_ZONES:
        return "/1.0/network-zones";
    }
    return "";
}

/* What a URL says about its object. */
struct object {
    const char *noun;           /* NULL for a URL that names none of the known objects */
    const char *name, *project; /* "" if the URL has none */
};

static struct object parse_url(const char *url, struct arena *arena)
{
    static const struct {
        const char *segment, *noun;
    } nouns[] = {{"/volumes/", "Volume"},       {"/1.0/instances/", "Instance"},
                 {"/1.0/networks/", "Network"}, {"/1.0/storage-pools/", "Storage pool"},
                 {"/1.0/profiles/", "Profile"}, {"/1.0/projects/", "Project"}};
    const char *path = arena_strndup(arena, url, strcspn(url, "?"));
    const char *slash = strrchr(path, '/'), *project = url_project(arena, url);
    struct object object = {.name = slash != NULL ? url_decode(arena, slash + 1, strlen(slash + 1)) : "",
                            .project = project != NULL ? project : ""};
    for (size_t i = 0; i < countof(nouns) && object.noun == NULL; i++) {
        object.noun = strstr(path, nouns[i].segment) != NULL ? nouns[i].noun : NULL;
    }
    return object;
}

const char *condition_object_name(const char *url, struct arena *arena)
{
    const struct object object = parse_url(url, arena);
    return str_empty(object.project) ? object.name : arena_printf(arena, "%s/%s", object.project, object.name);
}

const char *condition_describe(enum warning_kind kind, const char *url, const char *cause, struct arena *arena)
{
    const struct condition_kind *known = condition_kind(kind);
    const struct object object = parse_url(url, arena);
    if (known == NULL || known->names_object) {
        return cause;
    }
    if (object.noun == NULL) {
        return known->periodic ? cause : arena_printf(arena, "%s: %s", known->name, cause);
    }
    return arena_printf(arena, "%s %s%s%s: %s", object.noun, object.name,
                        str_empty(object.project) ? "" : " in project ", object.project, cause);
}

/* ---- the kinds' advice ---- */

struct subject {
    struct arena *arena;
    struct object object;
    struct named_object named;
    const char *member, *uuid;
    const struct advised_action *next_action;
};

/* {target} is the member only in a cluster. */
static const char *resolve(const struct subject *of, const char *text)
{
    const bool is_single = str_empty(of->member) || str_eq(of->member, "none"); /* the location of a single server */
    const bool is_volume = of->named.type == OBJECT_VOLUME;
    const struct {
        const char *name, *value;
    } variables[] = {
        {"{name}", of->object.name},
        {"{project}", of->object.project},
        {"{instance}", is_volume ? NULL : of->object.name},
        {"{pool}", is_volume ? of->named.pool : NULL},
        {"{volume}", is_volume ? of->object.name : NULL},
        {"{member}", str_empty(of->member) ? READER_CHOOSES : of->member},
        {"{target}", is_single ? NULL : of->member},
        {"{uuid}", of->uuid},
    };
    for (size_t i = 0; text != NULL && i < countof(variables); i++) {
        if (str_eq(text, variables[i].name)) {
            return variables[i].value;
        }
    }
    return text;
}

static Advice *take_action(struct subject *of)
{
    struct advised_action action = *of->next_action++;
    const char **fields[] = {&action.project, &action.instance, &action.pool,
                             &action.volume,  &action.member,   &action.name};
    for (size_t i = 0; i < countof(fields); i++) {
        *fields[i] = resolve(of, *fields[i]);
    }
    return advise_action(&action, of->arena);
}

static Advice *replace_variable(struct subject *of, const char *variable)
{
    if (str_eq(variable, "{}")) {
        return take_action(of);
    }
    const char *value = resolve(of, variable);
    return advise(of->arena, "%s", str_empty(value) && str_eq(variable, "{member}") ? "MEMBER" : value);
}

static Advice *expand(struct subject *of, const char *text)
{
    const char *variable = strchr(text, '{');
    if (variable == NULL) {
        return advise(of->arena, "%s", text);
    }
    const size_t length = strcspn(variable, "}") + 1;
    Advice *value = replace_variable(of, arena_strndup(of->arena, variable, length));
    return advise(of->arena, "%s%p%p", arena_strndup(of->arena, text, (size_t)(variable - text)), value,
                  expand(of, variable + length));
}

Advice *condition_default_advice(enum warning_kind kind, const char *url, const char *member, const char *uuid,
                                 struct arena *arena)
{
    const struct condition_kind *known = condition_kind(kind);
    if (known == NULL) {
        return PLAIN_ADVICE("");
    }
    struct subject of = {arena, parse_url(url, arena), object_of_url(url, arena), member, uuid, known->actions};
    Advice *first = expand(&of, known->fix);
    return known->last_resort == NULL
               ? first
               : advise(arena, "%p%p", first, last_resort(arena, "%p", expand(&of, known->last_resort)));
}
