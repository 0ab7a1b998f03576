"""The API extensions of Debian's LXD and Incus that covey does not announce, by the reason.

Every other extension of those servers must be announced. Delete a name here when its feature is complete.
"""
NOT_ANNOUNCED = {
    "later features of virtual machines": """
        gpu_mdev gpu_sriov disk_state_quota vsock_api instance_generation_id amd_sev
        disk_io_bus_cache_filesystem qemu_raw_qmp qemu_scriptlet instances_state_os_info
        instance_console_screenshot instance_debug_memory instance_smbios11 security_iommu network_io_bus
        shared_custom_block_volumes""",
    "live migration": """
        container_snapshot_stateful_migration migration_pre_copy
        migration_vm_live container_migration_stateful storage_live_migration""",
    "later features of OVN networks": """
        ovn_nic_acceleration ovn_nic_nesting network_ovn_l3only ovn_nic_acceleration_vdpa network_state_ovn_lr
        network_integrations network_acl_stateless network_ovn_isolated network_integrations_peer_name
        ovn_nic_promiscuous ovn_nic_ip_address_none network_ovn_external_interfaces
        network_ovn_state_addresses network_state_ovn_ls network_ovn_ipv4_dhcp_expiry""",
    "SR-IOV networks": """
        network_type_sriov""",
    "other network options": """
        network_nat_order instances_nic_host_name instances_nic_limits_priority
        instance_nic_macvlan_mode instance_nic_routed_host_address""",
    "Ceph paths as disks, and buckets": """
        container_disk_ceph storage_buckets
        storage_buckets_create_credentials storage_buckets_local storage_bucket_backup storage_buckets_all_projects""",
    "storage keys that are accepted but ignored": """
        storage_zfs_remove_snapshots storage_zfs_use_refquota storage_rsync_bwlimit storage_rsync_compression
        ceph_rbd_du""",
    "other storage options": """
        storage_lvm_vg_rename storage_lvm_thinpool_rename storage_images_delete storage_ceph_force_osd_reuse
        storage_pool_source_wipe zfs_block_mode zfs_delegate disk_initial_volume_configuration storage_lvm_cluster
        storage_zfs_vdev storage_lvm_metadatasize
        storage_lvm_cluster_create
        snapshot_disk_usage""",
    "external authentication": """
        macaroon_authentication candid_authentication candid_config candid_config_key rbac auth_tls_jwt
        authorization_scriptlet""",
    "hardware details and kinds of GPU": """
        resources_infiniband resources_disk_sata resources_network_firmware resources_gpu_mdev resources_network_usb
        resources_gpu_usb resources_pci_vpd resources_load resources_cpu_flags gpu_mig gpu_mig_uuid device_usb_serial
        numa_cpu_placement numa_cpu_balanced""",
    "logs and further figures": """
        pprof_http loki loki_config_instance syslog_socket internal_metrics event_lifecycle_name_and_project
        migration_progress metrics_memory_oom_total metrics_cpu_effective_total
        instances_state_total instance_state_cpu_time""",
    "Incus's names for the guest API": "restrict_dev_incus dev_incus_events dev_incus_images",
    "other additions": """
        container_syscall_intercept_hugetlbfs image_template_permissions
        instances_lxcfs_per_instance image_import_alias
        init_preseed_storage_volumes init_preseed_profile_project api_filtering_extended""",
}
# covey's own names, those of later LXD and Incus versions, and one that is only a heading in LXD's documentation.
OWN = {"clustering_groups_vm_cpu_definition",
       "clustering_groups_config", "init_preseed_cluster_groups", "server_shutdown_action",
       "backup_s3_upload", "network_bridge_overlay", "proxy_priv_drop", "access_management", "acme_eab",
       "instance_oci", "instance_oci_entrypoint", "oidc_client_secret", "oidc_device_client_id", "oidc_groups_claim",
       "operation_requestor", "custom_volume_sftp", "file_storage_volume", "instance_snapshots_multi_volume",
       "backup_override_config", "disk_attached", "import_instance_devices", "instance_protection_start",
       "instance_snapshot_disk_only_restore", "nic_attached_connected", "snapshot_manual_expiry", "usb_attached"}
