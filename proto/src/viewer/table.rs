//! Generated from allowed.txt by `make generate`. Do not edit.

use super::Rule::{self, *};

/// The allowed fields of each message, by their numbers.
pub(super) static MESSAGES: &[&[(u32, Rule)]] = &[
    &[(1, Shown), (2, Labels), (3, Message(1)), (4, Message(2)), (5, Message(3)), (6, Message(4)), (8, Message(19)), (9, Message(16)), (10, Message(9)), (12, Message(10)), (13, Message(10)), (14, Message(13)), (320, Message(15)), (321, Message(14)), (340, Message(5)), (380, Message(11)), (600, Message(6)), (800, Message(12))], // ServiceSpec
    &[(1, Shown)], // Replicated
    &[], // Global
    &[(1, Shown), (2, Shown)], // ReplicatedJob
    &[], // GlobalJob
    &[(1, Shown), (2, Shown), (3, Shown), (4, Shown), (5, Shown), (6, Shown)], // Triggers
    &[(1, Hidden), (2, Shown), (3, Hidden)], // PrimaryCheck
    &[(1, Shown), (2, Shown), (3, Shown), (4, Shown), (5, Shown), (6, Shown), (7, Shown), (8, Message(8)), (9, Shown), (10, Shown), (700, Shown), (701, Shown)], // PrimaryStatus
    &[(1, Shown), (2, Shown), (3, Shown)], // Switchover
    &[(1, Shown), (2, Shown), (3, Shown), (4, Shown), (5, Shown), (400, Shown)], // LbConfig
    &[(1, Shown), (2, Shown), (3, Shown), (4, Shown), (5, Shown), (6, Shown), (7, Shown), (8, Shown), (9, Shown)], // UpdateConfig
    &[(1, Shown), (2, Shown), (3, Shown), (4, Shown), (5, Shown), (7, Shown)], // ReleaseConfig
    &[(1, Shown), (2, Shown), (3, Shown)], // Autoscale
    &[(1, Shown), (2, Shown)], // Dependency
    &[(1, Shown), (2, Shown), (3, Shown)], // OneOff
    &[(1, Shown), (2, Hidden), (3, Hidden), (4, Hidden), (7, Shown)], // OneOffCommand
    &[(1, Shown), (2, Shown), (3, Shown), (4, Shown), (10, Shown), (11, Shown), (12, Shown), (13, Message(17)), (350, Shown), (360, Message(18))], // PortSpec
    &[(1, Shown), (2, Shown), (3, Shown), (4, Shown)], // PortTls
    &[(1, Shown), (2, Shown), (3, Shown), (4, Shown), (5, Values(&Shown)), (6, Shown)], // PortRoute
    &[(1, Message(26)), (2, Message(20)), (3, Message(22)), (4, Message(23)), (5, Shown), (200, Shown), (400, Message(25))], // TaskSpec
    &[(1, Message(21)), (2, Message(21))], // ResourceRequirements
    &[(1, Shown), (2, Shown), (10, Shown)], // Resources
    &[(1, Shown), (2, Shown), (3, Shown), (4, Shown)], // RestartPolicy
    &[(1, Message(24)), (11, Shown), (12, Shown), (13, Message(99))], // Placement
    &[(1, Hidden), (2, Shown), (3, Hidden)], // Constraint
    &[(1, Shown), (2, Hidden)], // Attachment
    &[(1, Shown), (2, Hidden), (3, Hidden), (4, Hidden), (5, Labels), (6, Message(27)), (9, Message(31)), (12, Message(36)), (30, Message(41)), (230, Message(156)), (300, Message(30)), (340, Message(99)), (450, Message(35)), (451, Message(35)), (550, Message(28))], // ContainerSpec
    &[(1, Hidden), (2, Hidden), (3, Hidden), (4, Hidden), (5, Shown), (6, Shown), (190, Hidden), (480, Hidden), (1230, Shown)], // ContainerSettings
    &[(1, Hidden), (2, Hidden), (3, Hidden), (8, Hidden), (11, Message(29))], // EngineOptions
    &[(1, Shown), (2, Shown), (3, Shown), (4, Shown), (5, Shown), (6, Shown), (7, Shown), (8, Hidden), (9, Hidden), (10, Hidden), (11, Hidden), (20, Shown)], // EngineSettings
    &[(1, Shown), (2, Message(20)), (4, Message(13)), (5, Shown)], // Sidecar
    &[(1, Shown), (2, Name), (3, Hidden), (4, Shown), (550, Message(32))], // Mount
    &[(2, Message(33))], // MountOptions
    &[(1, Shown), (4, Message(34))], // VolumeOptions
    &[(1, Shown), (2, Driver)], // VolumeDriver
    &[(1, Shown), (2, Shown), (3, Hidden), (4, Shown), (5, Shown), (6, Shown)], // FileReference
    &[(1, Message(38)), (2, Hidden), (3, Message(39)), (4, Message(40)), (5, Message(37))], // HealthCheck
    &[(1, Hidden)], // Exec
    &[], // Inherit
    &[], // Disabled
    &[(1, Shown), (2, Shown), (3, Shown), (4, Shown), (5, Shown)], // HealthTiming
    &[(1, Message(42)), (2, Message(43)), (3, Message(44))], // Check
    &[(1, Shown), (2, Hidden)], // Http
    &[(1, Shown)], // Tcp
    &[(1, Shown), (2, Shown), (3, Shown), (4, Shown), (5, Shown)], // CheckTiming
    &[(1, Shown), (2, Message(46))], // ListServicesResponse
    &[(1, Shown), (2, Shown), (3, Shown), (4, Shown), (5, Message(0)), (6, Shown), (7, Shown), (8, Message(0)), (9, Message(60)), (25, Message(58)), (340, Message(65)), (400, Message(47)), (401, Shown), (440, Message(49)), (441, Message(51)), (442, Shown), (520, Message(52)), (590, Shown), (591, Message(48)), (592, Shown), (600, Message(7)), (800, Message(59)), (1100, Shown), (1150, Shown), (1160, Shown)], // Service
    &[(1, Shown), (2, Shown)], // ServiceAddress
    &[(1, Shown), (2, Shown), (3, Shown)], // RestoredVolume
    &[(1, Shown), (2, Message(50)), (3, Shown), (4, Shown)], // Gate
    &[(1, Shown), (2, Shown)], // Prerequisite
    &[(1, Message(16))], // FormerPorts
    &[(1, Message(54)), (2, Message(57)), (3, Message(53))], // FailedRequests
    &[(1, Shown), (2, Shown), (3, Shown)], // AvoidedTask
    &[(1, Shown), (2, Message(55))], // RequestOutage
    &[(1, Shown), (2, Shown), (560, Message(56))], // RequestTotals
    &[(1, Shown), (2, Shown), (3, Shown), (4, Shown)], // WaitTotals
    &[(1, Shown), (2, Shown)], // SuspectTasks
    &[(1, Shown), (2, Shown)], // Rebalance
    &[(1, Shown), (2, Prose)], // Scaling
    &[(1, Shown), (2, Shown), (3, Shown), (4, Prose), (5, Shown), (6, Shown), (7, Shown), (380, Message(61)), (640, Shown)], // UpdateStatus
    &[(1, Shown), (2, Shown), (3, Shown), (4, Shown), (5, Shown), (6, Shown), (7, Message(62)), (8, Shown), (9, Message(63)), (10, Shown), (11, Shown), (12, Prose)], // Release
    &[(1, Message(63)), (2, Message(63))], // ReleaseCounts
    &[(1, Shown), (2, Shown), (3, Shown), (4, Shown), (5, Message(64))], // Served
    &[(1, Shown), (2, Shown), (3, Shown), (4, Shown), (5, Shown), (6, Shown), (7, Shown)], // Answers
    &[(1, Shown), (2, Shown), (3, Shown), (4, Message(66))], // JobRuns
    &[(1, Shown), (2, Shown), (3, Shown), (4, Shown), (5, Shown), (6, Shown), (7, Prose), (8, Shown)], // JobRun
    &[(1, Shown), (2, Message(68)), (3, Message(19))], // ListTasksResponse
    &[(1, Shown), (2, Shown), (3, Shown), (4, Shown), (5, Shown), (6, Shown), (7, Message(19)), (8, Message(16)), (9, Shown), (10, Shown), (11, Shown), (12, Message(69)), (13, Message(76)), (14, Message(75)), (15, Shown), (20, Shown), (31, Shown), (100, Values(&Shown)), (120, Shown), (400, Message(74)), (490, Shown), (600, Message(6)), (630, Shown), (670, Shown), (700, Shown), (1100, Shown), (1140, Shown)], // Task
    &[(1, Shown), (2, Shown), (3, Prose), (4, Prose), (5, Message(70)), (6, Message(73))], // TaskStatus
    &[(1, Shown), (2, Shown), (3, Shown), (4, Shown), (5, Shown), (6, Message(72)), (7, Shown), (300, Message(71)), (400, Shown), (401, Shown), (590, Shown), (600, Shown), (1220, Shown)], // ContainerStatus
    &[(1, Shown), (2, Shown), (3, Shown), (4, Shown), (5, Shown)], // SidecarStatus
    &[(1, Shown), (2, Shown), (3, Shown), (4, Shown)], // Probed
    &[(1, Shown), (2, Shown), (3, Shown), (4, Shown)], // TaskPort
    &[(1, Shown), (2, Shown), (3, Shown), (4, Shown), (5, Shown), (6, Shown)], // TaskNetwork
    &[(1, Shown), (2, Shown)], // Draining
    &[(1, Shown), (2, Shown), (3, Shown), (4, Shown), (990, Shown)], // RestartHistory
    &[(1, Message(78))], // ListDeploymentsResponse
    &[(1, Message(79)), (2, Values(&Prose))], // DeploymentView
    &[(1, Shown), (2, Shown), (3, Shown), (4, Shown), (5, Shown), (6, Shown), (7, Shown), (8, Message(85)), (9, Shown), (10, Shown), (11, Shown), (12, Message(0)), (14, Message(86)), (15, Shown), (16, Message(0)), (30, Message(80)), (1220, Shown)], // Deployment
    &[(1, Shown), (2, Shown), (3, Shown), (4, Shown)], // Provenance
    &[(1, Message(82)), (3, Shown)], // ListStacksResponse
    &[(1, Shown), (2, Shown), (3, Shown), (4, Shown), (5, Shown), (6, Shown), (7, Message(83)), (8, Message(84)), (9, Shown)], // StackInstance
    &[(1, Shown), (2, Shown), (3, Shown), (4, Shown), (5, Shown)], // Expiry
    &[(1, Shown), (2, Shown), (3, Shown)], // CreatedVolume
    &[(1, Shown), (2, Prose), (3, Shown)], // Failure
    &[(1, Shown), (2, Shown), (3, Shown)], // Applied
    &[(1, Shown), (2, Shown), (3, Shown), (4, Shown), (5, Shown), (6, Shown), (7, Shown), (8, Shown), (9, Shown), (40, Message(88)), (490, Shown), (491, Shown)], // InfoResponse
    &[(1, Shown), (2, Shown), (3, Hidden)], // RaftInfo
    &[(1, Shown), (2, Shown), (3, Shown), (4, Message(90)), (5, Shown), (1180, Shown), (1230, Shown)], // InspectClusterResponse
    &[(1, Shown), (2, Shown), (3, Shown), (400, Shown), (480, Shown), (481, Shown), (670, Message(91)), (800, Shown), (801, Message(92))], // ClusterSpec
    &[(1, Shown)], // CidrList
    &[(1, Shown), (2, Shown), (3, Shown), (4, Shown)], // AwsTrust
    &[(1, Shown), (2, Message(94))], // ListNodesResponse
    &[(1, Message(96)), (2, Shown), (620, Message(95))], // NodeView
    &[(1, Shown), (2, Shown), (3, Shown)], // HostUse
    &[(1, Shown), (2, Shown), (3, Shown), (4, Message(97)), (5, Message(98)), (6, Message(100)), (7, Message(101)), (8, Message(104)), (20, Message(105)), (300, Shown), (800, Message(102))], // Node
    &[(1, Shown), (2, Shown)], // NodeSpec
    &[(1, Shown), (2, Shown), (3, Message(99)), (4, Message(21)), (5, Shown), (6, Shown), (8, Shown), (9, Shown), (10, Shown), (11, Shown), (25, Shown), (26, Shown), (400, Shown), (401, Prose), (402, Shown)], // NodeDescription
    &[(1, Shown), (2, Shown)], // Platform
    &[(1, Shown), (2, Prose), (3, Shown)], // NodeStatus
    &[(1, Shown), (2, Shown)], // ManagerInfo
    &[(1, Shown), (2, Shown), (3, Shown), (4, Shown), (5, Message(103)), (6, Shown)], // Lifecycle
    &[(1, Shown), (2, Prose), (3, Shown), (4, Shown)], // Notice
    &[(1, Shown), (2, Shown), (3, Prose)], // PortProblem
    &[(1, Shown), (2, Message(107)), (3, Message(109)), (4, Message(111)), (5, Message(112)), (6, Message(113)), (7, Message(114)), (8, Message(116)), (9, Message(117)), (70, Message(115)), (110, Message(110))], // Problem
    &[(1, Shown), (2, Shown), (3, Shown)], // Place
    &[(1, Message(106)), (2, Message(108)), (3, Shown), (4, Shown)], // ClosedPorts
    &[(1, Shown), (2, Shown)], // PortRange
    &[(1, Message(106)), (2, Shown)], // CutOff
    &[], // SilentProblem
    &[(1, Shown)], // ClockProblem
    &[(1, Shown), (2, Name), (3, Shown), (4, Shown)], // DiskProblem
    &[(1, Prose)], // EngineProblem
    &[(1, Shown), (2, Shown), (3, Shown)], // DescriptorProblem
    &[], // StateProblem
    &[(1, Shown), (2, Shown)], // OutdatedProblem
    &[(1, Shown), (2, Prose), (3, Prose), (4, Prose)], // Impairment
    &[(1, Shown)], // BalancerStatusResponse
    &[(1, Shown), (2, Message(120))], // ListNetworksResponse
    &[(1, Shown), (2, Shown), (3, Shown), (4, Message(121)), (5, Shown), (6, Shown)], // Network
    &[(1, Shown), (2, Labels), (3, Shown), (4, Shown), (5, Shown), (350, Shown), (351, Shown)], // NetworkSpec
    &[(1, Shown), (2, Message(123))], // ListFilesResponse
    &[(1, Shown), (2, Shown), (3, Shown), (4, Shown), (5, Shown), (6, Message(124))], // StoredFile
    &[(1, Shown), (2, Labels), (3, Message(125)), (4, Shown)], // FileSpec
    &[(1, Hidden)], // FileContent
    &[(1, Shown), (2, Shown), (3, Message(127))], // ListCertificatesResponse
    &[(1, Shown), (2, Shown), (3, Shown), (4, Shown), (5, Shown), (6, Shown), (7, Shown), (8, Prose)], // CertificateView
    &[(1, Shown), (2, Message(129)), (100, Message(132)), (180, Message(136)), (450, Message(136)), (490, Prose)], // ListVolumesResponse
    &[(1, Shown), (2, Shown), (3, Shown), (4, Shown), (5, Shown), (6, Shown), (100, Shown), (450, Shown), (451, Message(131)), (452, Shown), (620, Message(130)), (621, Shown), (700, Shown), (701, Shown)], // Volume
    &[(1, Shown), (2, Shown)], // IncompleteData
    &[(1, Shown), (2, Shown), (3, Shown), (4, Shown), (5, Shown), (6, Prose), (630, Shown)], // LastBackup
    &[(1, Shown), (2, Shown), (3, Message(133)), (4, Shown), (5, Shown), (6, Message(135))], // NodeVolumes
    &[(1, Shown), (2, Shown), (4, Shown), (490, Message(134))], // ReportedVolume
    &[(1, Shown), (2, Shown), (3, Shown), (4, Shown)], // VolumeStamp
    &[(1, Shown), (2, Shown), (3, Shown), (4, Prose)], // VolumeRemoval
    &[(1, Shown), (2, Shown), (3, Shown), (4, Shown), (5, Shown), (6, Shown), (7, Shown), (8, Shown), (9, Shown), (10, Shown), (11, Shown), (12, Prose), (13, Shown), (180, Shown), (450, Shown), (451, Shown), (490, Shown)], // Operation
    &[(1, Message(140)), (2, Shown), (3, Shown), (4, Shown), (630, Shown), (660, Shown), (1161, Message(138))], // BackupScheduleResponse
    &[(1, Shown), (2, Shown)], // PlannedBackup
    &[(1, Shown), (2, Shown), (4, Shown), (5, Prose), (6, Shown), (7, Shown), (8, Prose)], // TestRestore
    &[(1, Shown), (2, Shown), (3, Shown), (4, Shown), (5, Shown), (6, Shown), (7, Shown), (8, Message(150)), (9, Message(151)), (10, Shown), (480, Message(149)), (481, Shown), (482, Message(142)), (630, Message(145)), (700, Message(146)), (1150, Message(141)), (1160, Shown), (1161, Message(139))], // BackupSchedule
    &[(1, Shown), (2, Prose), (3, Prose)], // LatestState
    &[(2, Message(143)), (3, Message(143)), (4, Message(144)), (630, Shown), (1180, Shown)], // DestinationState
    &[(1, Shown), (2, Shown), (3, Shown), (4, Hidden), (5, Shown)], // LostSet
    &[(1, Shown), (2, Message(131))], // MissingBackup
    &[(1, Shown), (2, Shown), (3, Message(131))], // BackupNote
    &[(1, Shown), (3, Shown), (4, Message(147)), (5, Shown), (6, Message(148)), (7, Message(148)), (8, Message(148)), (9, Shown), (10, Message(148)), (11, Message(19))], // WalStatus
    &[(1, Shown), (2, Shown)], // RestorableRange
    &[(1, Shown), (2, Prose)], // WalProblem
    &[(1, Shown), (2, Shown), (3, Shown)], // BackupTime
    &[(1, Shown), (2, Shown), (3, Shown), (4, Shown)], // GoodBackup
    &[(1, Shown), (2, Shown), (3, Prose)], // BackupFailure
    &[(1, Message(153)), (2, Prose), (470, Values(&Prose))], // ImageList
    &[(1, Message(154)), (2, Shown), (3, Shown), (4, Shown), (5, Shown), (6, Shown)], // ListedImage
    &[(1, Shown), (2, Message(156)), (3, Shown), (4, Shown), (5, Shown), (6, Message(155))], // StoredImage
    &[(1, Shown), (2, Shown), (970, Shown)], // StackBuild
    &[(1, Message(157))], // ImageContent
    &[(1, Message(99)), (2, Shown), (3, Shown)], // ImageVariant
    &[(1, Shown), (2, Message(159)), (3, Message(160))], // ReadEventsResponse
    &[(1, Shown), (2, Shown)], // MissingEvents
    &[(1, Shown), (2, Shown), (3, Shown), (4, Shown), (5, Shown), (6, Shown), (7, Shown), (8, Shown), (9, Details), (10, Prose)], // Event
    &[(1, Message(162))], // ListFindingsResponse
    &[(1, Shown), (2, Shown), (3, Prose), (4, Prose), (5, Shown), (6, Shown), (7, Prose), (9, Shown), (10, Shown)], // Finding
    &[(1, Shown), (2, Prose), (3, Shown), (4, Shown)], // NotifierStatus
    &[(1, Message(166)), (2, Message(167)), (3, Prose), (4, Message(165))], // ReadLogsResponse
    &[(1, Shown)], // LogHeader
    &[(1, Shown), (2, Shown), (3, Shown), (4, Shown), (5, Shown), (6, Shown), (300, Shown)], // LogSource
    &[(1, Message(168))], // LogLines
    &[(1, Shown), (2, Shown), (3, Shown), (4, Shown)], // LogLine
    &[(1, Message(170)), (2, Values(&Message(172))), (3, Values(&Message(172))), (4, Shown)], // ReadUsageResponse
    &[(1, Shown), (2, Shown), (3, Shown), (490, Shown)], // TaskCpu
    &[(1, Shown), (2, Message(172)), (3, Values(&Shown))], // ReadHistoryResponse
    &[(1, Shown), (2, Shown), (3, Shown), (4, Shown), (5, Shown), (6, Shown), (7, Shown), (8, Shown)], // UsagePoint
];

/// The message with which an RPC answers.
pub(super) static ANSWERS: &[(&str, usize)] = &[
    ("Logs/ReadLogs", 164),
    ("BackupSchedules/ConfigureBackups", 137),
    ("BackupSchedules/InspectBackups", 137),
    ("LocalBalancer/BalancerStatus", 118),
    ("Local/Info", 87),
    ("Events/ReadEvents", 158),
    ("Notifications/SetNotifyUrl", 163),
    ("Notifications/TestNotifier", 163),
    ("Notifications/InspectNotifier", 163),
    ("Notifications/SetPingUrl", 163),
    ("Notifications/ListFindings", 161),
    ("Control/InspectCluster", 89),
    ("Control/ListNodes", 93),
    ("Control/ListServices", 45),
    ("Control/ListDeployments", 77),
    ("Control/ListStacks", 81),
    ("Control/ListNetworks", 119),
    ("Control/ListFiles", 122),
    ("Control/ListVolumes", 128),
    ("Control/ListCertificates", 126),
    ("Control/ListTasks", 67),
    ("Images/ListImages", 152),
    ("Usage/ReadUsage", 169),
    ("Usage/ReadHistory", 171),
];
