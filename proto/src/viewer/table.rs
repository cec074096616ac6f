//! Generated from allowed.txt by `make generate`. Do not edit.

use super::Rule::{self, *};

/// The allowed fields of each message, by their numbers.
pub(super) static MESSAGES: &[&[(u32, Rule)]] = &[
    &[(1, Shown), (2, Labels), (3, Message(1)), (4, Message(2)), (5, Message(3)), (6, Message(4)), (8, Message(16)), (9, Message(13)), (10, Message(6)), (12, Message(7)), (13, Message(7)), (14, Message(10)), (320, Message(12)), (321, Message(11)), (340, Message(5)), (380, Message(8)), (800, Message(9))], // ServiceSpec
    &[(1, Shown)], // Replicated
    &[], // Global
    &[(1, Shown), (2, Shown)], // ReplicatedJob
    &[], // GlobalJob
    &[(1, Shown), (2, Shown), (3, Shown), (4, Shown), (5, Shown), (6, Shown)], // Triggers
    &[(1, Shown), (2, Shown), (3, Shown), (4, Shown), (5, Shown), (400, Shown)], // LbConfig
    &[(1, Shown), (2, Shown), (3, Shown), (4, Shown), (5, Shown), (6, Shown), (7, Shown), (8, Shown), (9, Shown)], // UpdateConfig
    &[(1, Shown), (2, Shown), (3, Shown), (4, Shown), (5, Shown), (7, Shown)], // ReleaseConfig
    &[(1, Shown), (2, Shown), (3, Shown)], // Autoscale
    &[(1, Shown), (2, Shown)], // Dependency
    &[(1, Shown), (2, Shown), (3, Shown)], // OneOff
    &[(1, Shown), (2, Hidden), (3, Hidden), (4, Hidden), (7, Shown)], // OneOffCommand
    &[(1, Shown), (2, Shown), (3, Shown), (4, Shown), (10, Shown), (11, Shown), (12, Shown), (13, Message(14)), (350, Shown), (360, Message(15))], // PortSpec
    &[(1, Shown), (2, Shown), (3, Shown), (4, Shown)], // PortTls
    &[(1, Shown), (2, Shown), (3, Shown), (4, Shown), (5, Values(&Shown)), (6, Shown)], // PortRoute
    &[(1, Message(23)), (2, Message(17)), (3, Message(19)), (4, Message(20)), (5, Shown), (200, Shown), (400, Message(22))], // TaskSpec
    &[(1, Message(18)), (2, Message(18))], // ResourceRequirements
    &[(1, Shown), (2, Shown), (10, Shown)], // Resources
    &[(1, Shown), (2, Shown), (3, Shown), (4, Shown)], // RestartPolicy
    &[(1, Message(21)), (11, Shown), (12, Shown), (13, Message(91))], // Placement
    &[(1, Hidden), (2, Shown), (3, Hidden)], // Constraint
    &[(1, Shown), (2, Hidden)], // Attachment
    &[(1, Shown), (2, Hidden), (3, Hidden), (4, Hidden), (5, Labels), (6, Message(24)), (9, Message(28)), (12, Message(33)), (30, Message(38)), (230, Message(137)), (300, Message(27)), (340, Message(91)), (450, Message(32)), (451, Message(32)), (550, Message(25))], // ContainerSpec
    &[(1, Hidden), (2, Hidden), (3, Hidden), (4, Hidden), (5, Shown), (6, Shown), (190, Hidden), (480, Hidden)], // ContainerSettings
    &[(1, Hidden), (2, Hidden), (3, Hidden), (8, Hidden), (11, Message(26))], // EngineOptions
    &[(1, Shown), (2, Shown), (3, Shown), (4, Shown), (5, Shown), (6, Shown), (7, Shown), (8, Hidden), (9, Hidden), (10, Hidden), (11, Hidden), (20, Shown)], // EngineSettings
    &[(1, Shown), (2, Message(17)), (4, Message(10)), (5, Shown)], // Sidecar
    &[(1, Shown), (2, Name), (3, Hidden), (4, Shown), (550, Message(29))], // Mount
    &[(2, Message(30))], // MountOptions
    &[(1, Shown), (4, Message(31))], // VolumeOptions
    &[(1, Shown)], // VolumeDriver
    &[(1, Shown), (2, Shown), (3, Hidden), (4, Shown), (5, Shown), (6, Shown)], // FileReference
    &[(1, Message(35)), (2, Hidden), (3, Message(36)), (4, Message(37)), (5, Message(34))], // HealthCheck
    &[(1, Hidden)], // Exec
    &[], // Inherit
    &[], // Disabled
    &[(1, Shown), (2, Shown), (3, Shown), (4, Shown), (5, Shown)], // HealthTiming
    &[(1, Message(39)), (2, Message(40)), (3, Message(41))], // Check
    &[(1, Shown), (2, Hidden)], // Http
    &[(1, Shown)], // Tcp
    &[(1, Shown), (2, Shown), (3, Shown), (4, Shown), (5, Shown)], // CheckTiming
    &[(1, Shown), (2, Message(43))], // ListServicesResponse
    &[(1, Shown), (2, Shown), (3, Shown), (4, Shown), (5, Message(0)), (6, Shown), (7, Shown), (8, Message(0)), (9, Message(57)), (25, Message(55)), (340, Message(62)), (400, Message(44)), (401, Shown), (440, Message(46)), (441, Message(48)), (442, Shown), (520, Message(49)), (590, Shown), (591, Message(45)), (592, Shown), (800, Message(56))], // Service
    &[(1, Shown), (2, Shown)], // ServiceAddress
    &[(1, Shown), (2, Shown), (3, Shown)], // RestoredVolume
    &[(1, Shown), (2, Message(47)), (3, Shown), (4, Shown)], // Gate
    &[(1, Shown), (2, Shown)], // Prerequisite
    &[(1, Message(13))], // FormerPorts
    &[(1, Message(51)), (2, Message(54)), (3, Message(50))], // FailedRequests
    &[(1, Shown), (2, Shown), (3, Shown)], // AvoidedTask
    &[(1, Shown), (2, Message(52))], // RequestOutage
    &[(1, Shown), (2, Shown), (560, Message(53))], // RequestTotals
    &[(1, Shown), (2, Shown), (3, Shown), (4, Shown)], // WaitTotals
    &[(1, Shown), (2, Shown)], // SuspectTasks
    &[(1, Shown), (2, Shown)], // Rebalance
    &[(1, Shown), (2, Prose)], // Scaling
    &[(1, Shown), (2, Shown), (3, Shown), (4, Prose), (5, Shown), (6, Shown), (7, Shown), (380, Message(58)), (640, Shown)], // UpdateStatus
    &[(1, Shown), (2, Shown), (3, Shown), (4, Shown), (5, Shown), (6, Shown), (7, Message(59)), (8, Shown), (9, Message(60)), (10, Shown), (11, Shown), (12, Prose)], // Release
    &[(1, Message(60)), (2, Message(60))], // ReleaseCounts
    &[(1, Shown), (2, Shown), (3, Shown), (4, Shown), (5, Message(61))], // Served
    &[(1, Shown), (2, Shown), (3, Shown), (4, Shown), (5, Shown), (6, Shown), (7, Shown)], // Answers
    &[(1, Shown), (2, Shown), (3, Shown), (4, Message(63))], // JobRuns
    &[(1, Shown), (2, Shown), (3, Shown), (4, Shown), (5, Shown), (6, Shown), (7, Prose), (8, Shown)], // JobRun
    &[(1, Shown), (2, Message(65)), (3, Message(16))], // ListTasksResponse
    &[(1, Shown), (2, Shown), (3, Shown), (4, Shown), (5, Shown), (6, Shown), (7, Message(16)), (8, Message(13)), (9, Shown), (10, Shown), (11, Shown), (12, Message(66)), (13, Message(73)), (14, Message(72)), (15, Shown), (20, Shown), (31, Shown), (100, Values(&Shown)), (120, Shown), (400, Message(71)), (490, Shown), (630, Shown)], // Task
    &[(1, Shown), (2, Shown), (3, Prose), (4, Prose), (5, Message(67)), (6, Message(70))], // TaskStatus
    &[(1, Shown), (2, Shown), (3, Shown), (4, Shown), (5, Shown), (6, Message(69)), (7, Shown), (300, Message(68)), (400, Shown), (401, Shown), (590, Shown)], // ContainerStatus
    &[(1, Shown), (2, Shown), (3, Shown), (4, Shown), (5, Shown)], // SidecarStatus
    &[(1, Shown), (2, Shown), (3, Shown), (4, Shown)], // Probed
    &[(1, Shown), (2, Shown), (3, Shown), (4, Shown)], // TaskPort
    &[(1, Shown), (2, Shown), (3, Shown), (4, Shown), (5, Shown), (6, Shown)], // TaskNetwork
    &[(1, Shown), (2, Shown)], // Draining
    &[(1, Shown), (2, Shown), (3, Shown), (4, Shown)], // RestartHistory
    &[(1, Message(75))], // ListDeploymentsResponse
    &[(1, Message(76)), (2, Values(&Prose))], // DeploymentView
    &[(1, Shown), (2, Shown), (3, Shown), (4, Shown), (5, Shown), (6, Shown), (7, Shown), (8, Message(78)), (9, Shown), (10, Shown), (11, Shown), (12, Message(0)), (14, Message(79)), (15, Shown), (16, Message(0)), (30, Message(77))], // Deployment
    &[(1, Shown), (2, Shown), (3, Shown), (4, Shown)], // Provenance
    &[(1, Shown), (2, Prose), (3, Shown)], // Failure
    &[(1, Shown), (2, Shown), (3, Shown)], // Applied
    &[(1, Shown), (2, Shown), (3, Shown), (4, Shown), (5, Shown), (6, Shown), (7, Shown), (8, Shown), (9, Shown), (40, Message(81)), (490, Shown), (491, Shown)], // InfoResponse
    &[(1, Shown), (2, Shown), (3, Hidden)], // RaftInfo
    &[(1, Shown), (2, Shown), (3, Shown), (4, Message(83)), (5, Shown)], // InspectClusterResponse
    &[(1, Shown), (2, Shown), (3, Shown), (400, Shown), (480, Shown), (481, Shown), (800, Shown), (801, Message(84))], // ClusterSpec
    &[(1, Shown), (2, Shown), (3, Shown), (4, Shown)], // AwsTrust
    &[(1, Shown), (2, Message(86))], // ListNodesResponse
    &[(1, Message(88)), (2, Shown), (620, Message(87))], // NodeView
    &[(1, Shown), (2, Shown), (3, Shown)], // HostUse
    &[(1, Shown), (2, Shown), (3, Shown), (4, Message(89)), (5, Message(90)), (6, Message(92)), (7, Message(93)), (8, Message(96)), (20, Message(97)), (300, Shown), (800, Message(94))], // Node
    &[(1, Shown), (2, Shown)], // NodeSpec
    &[(1, Shown), (2, Shown), (3, Message(91)), (4, Message(18)), (5, Shown), (6, Shown), (8, Shown), (9, Shown), (10, Shown), (11, Shown), (25, Shown), (26, Shown), (400, Shown), (401, Prose), (402, Shown)], // NodeDescription
    &[(1, Shown), (2, Shown)], // Platform
    &[(1, Shown), (2, Prose), (3, Shown)], // NodeStatus
    &[(1, Shown), (2, Shown)], // ManagerInfo
    &[(1, Shown), (2, Shown), (3, Shown), (4, Shown), (5, Message(95)), (6, Shown)], // Lifecycle
    &[(1, Shown), (2, Prose), (3, Shown), (4, Shown)], // Notice
    &[(1, Shown), (2, Shown), (3, Prose)], // PortProblem
    &[(1, Shown), (2, Message(99)), (3, Message(101)), (4, Message(103)), (5, Message(104)), (6, Message(105)), (7, Message(106)), (8, Message(108)), (9, Message(109)), (70, Message(107)), (110, Message(102))], // Problem
    &[(1, Shown), (2, Shown), (3, Shown)], // Place
    &[(1, Message(98)), (2, Message(100)), (3, Shown), (4, Shown)], // ClosedPorts
    &[(1, Shown), (2, Shown)], // PortRange
    &[(1, Message(98)), (2, Shown)], // CutOff
    &[], // SilentProblem
    &[(1, Shown)], // ClockProblem
    &[(1, Shown), (2, Hidden), (3, Shown), (4, Shown)], // DiskProblem
    &[(1, Prose)], // EngineProblem
    &[(1, Shown), (2, Shown), (3, Shown)], // DescriptorProblem
    &[], // StateProblem
    &[(1, Shown), (2, Shown)], // OutdatedProblem
    &[(1, Shown), (2, Prose), (3, Prose), (4, Prose)], // Impairment
    &[(1, Shown)], // BalancerStatusResponse
    &[(1, Shown), (2, Message(112))], // ListNetworksResponse
    &[(1, Shown), (2, Shown), (3, Shown), (4, Message(113)), (5, Shown), (6, Shown)], // Network
    &[(1, Shown), (2, Labels), (3, Shown), (4, Shown), (5, Shown), (350, Shown), (351, Shown)], // NetworkSpec
    &[(1, Shown), (2, Message(115))], // ListFilesResponse
    &[(1, Shown), (2, Shown), (3, Shown), (4, Shown), (5, Shown), (6, Message(116))], // StoredFile
    &[(1, Shown), (2, Labels), (3, Message(117)), (4, Shown)], // FileSpec
    &[(1, Hidden)], // FileContent
    &[(1, Shown), (2, Shown), (3, Message(119))], // ListCertificatesResponse
    &[(1, Shown), (2, Shown), (3, Shown), (4, Shown), (5, Shown), (6, Shown), (7, Shown), (8, Prose)], // CertificateView
    &[(1, Shown), (2, Message(121)), (100, Message(123)), (180, Message(127)), (450, Message(127)), (490, Prose)], // ListVolumesResponse
    &[(1, Shown), (2, Shown), (3, Shown), (4, Shown), (5, Shown), (6, Shown), (100, Shown), (450, Shown), (451, Message(122)), (452, Shown)], // Volume
    &[(1, Shown), (2, Shown), (3, Shown), (4, Shown), (5, Shown), (6, Prose)], // LastBackup
    &[(1, Shown), (2, Shown), (3, Message(124)), (4, Shown), (5, Shown), (6, Message(126))], // NodeVolumes
    &[(1, Shown), (2, Shown), (4, Shown), (490, Message(125))], // ReportedVolume
    &[(1, Shown), (2, Shown), (3, Shown), (4, Shown)], // VolumeStamp
    &[(1, Shown), (2, Shown), (3, Shown), (4, Prose)], // VolumeRemoval
    &[(1, Shown), (2, Shown), (3, Shown), (4, Shown), (5, Shown), (6, Shown), (7, Shown), (8, Shown), (9, Shown), (10, Shown), (11, Shown), (12, Prose), (13, Shown), (180, Shown), (450, Shown), (451, Shown), (490, Shown)], // Operation
    &[(1, Message(129)), (2, Shown), (3, Shown), (4, Shown)], // BackupScheduleResponse
    &[(1, Shown), (2, Shown), (3, Shown), (4, Shown), (5, Shown), (6, Shown), (7, Shown), (8, Message(131)), (9, Message(132)), (10, Shown), (480, Message(130)), (481, Shown)], // BackupSchedule
    &[(1, Shown), (2, Shown), (3, Shown)], // BackupTime
    &[(1, Shown), (2, Shown), (3, Shown), (4, Shown)], // GoodBackup
    &[(1, Shown), (2, Shown), (3, Prose)], // BackupFailure
    &[(1, Message(134)), (2, Prose), (470, Values(&Prose))], // ImageList
    &[(1, Message(135)), (2, Shown), (3, Shown), (4, Shown), (5, Shown), (6, Shown)], // ListedImage
    &[(1, Shown), (2, Message(137)), (3, Shown), (4, Shown), (5, Shown), (6, Message(136))], // StoredImage
    &[(1, Shown), (2, Shown)], // StackBuild
    &[(1, Message(138))], // ImageContent
    &[(1, Message(91)), (2, Shown), (3, Shown)], // ImageVariant
    &[(1, Shown), (2, Message(140)), (3, Message(141))], // ReadEventsResponse
    &[(1, Shown), (2, Shown)], // MissingEvents
    &[(1, Shown), (2, Shown), (3, Shown), (4, Shown), (5, Shown), (6, Shown), (7, Shown), (8, Shown), (9, Details), (10, Prose)], // Event
    &[(1, Message(143))], // ListFindingsResponse
    &[(1, Shown), (2, Shown), (3, Prose), (4, Prose), (5, Shown), (6, Shown), (7, Prose), (9, Shown), (10, Shown)], // Finding
    &[(1, Shown), (2, Prose), (3, Shown), (4, Shown)], // NotifierStatus
    &[(1, Message(147)), (2, Message(148)), (3, Prose), (4, Message(146))], // ReadLogsResponse
    &[(1, Shown)], // LogHeader
    &[(1, Shown), (2, Shown), (3, Shown), (4, Shown), (5, Shown), (6, Shown), (300, Shown)], // LogSource
    &[(1, Message(149))], // LogLines
    &[(1, Shown), (2, Shown), (3, Shown), (4, Shown)], // LogLine
    &[(1, Message(151)), (2, Values(&Message(153))), (3, Values(&Message(153))), (4, Shown)], // ReadUsageResponse
    &[(1, Shown), (2, Shown), (3, Shown), (490, Shown)], // TaskCpu
    &[(1, Shown), (2, Message(153)), (3, Values(&Shown))], // ReadHistoryResponse
    &[(1, Shown), (2, Shown), (3, Shown), (4, Shown), (5, Shown), (6, Shown), (7, Shown), (8, Shown)], // UsagePoint
];

/// The message with which an RPC answers.
pub(super) static ANSWERS: &[(&str, usize)] = &[
    ("Logs/ReadLogs", 145),
    ("BackupSchedules/ConfigureBackups", 128),
    ("BackupSchedules/InspectBackups", 128),
    ("LocalBalancer/BalancerStatus", 110),
    ("Local/Info", 80),
    ("Events/ReadEvents", 139),
    ("Notifications/SetNotifyUrl", 144),
    ("Notifications/TestNotifier", 144),
    ("Notifications/InspectNotifier", 144),
    ("Notifications/SetPingUrl", 144),
    ("Notifications/ListFindings", 142),
    ("Control/InspectCluster", 82),
    ("Control/ListNodes", 85),
    ("Control/ListServices", 42),
    ("Control/ListDeployments", 74),
    ("Control/ListNetworks", 111),
    ("Control/ListFiles", 114),
    ("Control/ListVolumes", 120),
    ("Control/ListCertificates", 118),
    ("Control/ListTasks", 64),
    ("Images/ListImages", 133),
    ("Usage/ReadUsage", 150),
    ("Usage/ReadHistory", 152),
];
