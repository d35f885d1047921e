//! The names of commonly read fields of Kubernetes objects, by their field numbers in
//! `generated.proto`.
//!
//! Kubernetes never gives a number another meaning within a version of its API, so the table cannot
//! go out of date. A field that it lacks is shown by its number.

use Shape::{
    Bool, Flag, Inline, IntOrText, List, Map, Message, NonZero, Number, Quantity, Text, Time,
    Unknown,
};

/// How a field is shown.
#[derive(Clone, Copy, Debug)]
pub(super) enum Shape {
    /// Guessed from the bytes.
    Unknown,
    Text,
    Number,
    /// A number that is left out if it is 0, which is how Kubernetes writes that it is not set.
    NonZero,
    Bool,
    /// A boolean that is left out if it is false.
    Flag,
    Time,
    /// A quantity such as `500m`: a message with the string in field 1.
    Quantity,
    /// A message with a number in field 2 or, if field 1 is 1, a string in field 3.
    IntOrText,
    /// A map whose keys are strings.
    Map(&'static Self),
    Message(Schema),
    /// A message whose fields appear among those of its parent.
    Inline(Schema),
    /// A repeated field, which is a list even if it has one element.
    List(&'static Self),
}

/// The number, name and shape of the known fields of a message.
pub(super) type Schema = &'static [(u32, &'static str, Shape)];

/// The schema of an object of this type.
pub(super) fn of_type(api_version: &str, kind: &str) -> Schema {
    let entry = KINDS.iter().find(|(version, name, _)| (*version, *name) == (api_version, kind));
    entry.map_or(&[METADATA], |(_, _, schema)| schema)
}

#[rustfmt::skip]
const KINDS: &[(&str, &str, Schema)] = &[
    ("v1", "ConfigMap", &[METADATA, (2, "data", LABELS), (3, "binaryData", LABELS), (4, "immutable", Bool)]),
    ("v1", "Endpoints", &[METADATA, (2, "subsets", List(&Message(ENDPOINT_SUBSET)))]),
    ("v1", "Event", EVENT),
    ("v1", "Namespace", &object(&[(1, "finalizers", TEXTS)], &[(1, "phase", Text)])),
    ("v1", "Node", &object(NODE_SPEC, NODE_STATUS)),
    ("v1", "PersistentVolume", &object(VOLUME_SPEC, VOLUME_STATUS)),
    ("v1", "PersistentVolumeClaim", CLAIM),
    ("v1", "Pod", &object(POD_SPEC, POD_STATUS)),
    ("v1", "Secret", &[METADATA, (2, "data", LABELS), (3, "type", Text), (5, "immutable", Bool)]),
    ("v1", "Service", &object(SERVICE_SPEC, &[LOAD_BALANCER])),
    ("v1", "ServiceAccount", SERVICE_ACCOUNT),
    ("apps/v1", "DaemonSet", &object(DAEMON_SET_SPEC, DAEMON_SET_STATUS)),
    ("apps/v1", "Deployment", &object(DEPLOYMENT_SPEC, DEPLOYMENT_STATUS)),
    ("apps/v1", "ReplicaSet", &object(REPLICA_SET_SPEC, REPLICA_SET_STATUS)),
    ("apps/v1", "StatefulSet", &object(STATEFUL_SET_SPEC, STATEFUL_SET_STATUS)),
    ("batch/v1", "CronJob", &object(CRON_JOB_SPEC, CRON_JOB_STATUS)),
    ("batch/v1", "Job", &object(JOB_SPEC, JOB_STATUS)),
    ("coordination.k8s.io/v1", "Lease", &[METADATA, (2, "spec", Message(LEASE_SPEC))]),
    ("discovery.k8s.io/v1", "EndpointSlice", ENDPOINT_SLICE),
    ("networking.k8s.io/v1", "Ingress", &object(INGRESS_SPEC, &[LOAD_BALANCER])),
    ("rbac.authorization.k8s.io/v1", "ClusterRole", ROLE),
    ("rbac.authorization.k8s.io/v1", "ClusterRoleBinding", ROLE_BINDING),
    ("rbac.authorization.k8s.io/v1", "Role", ROLE),
    ("rbac.authorization.k8s.io/v1", "RoleBinding", ROLE_BINDING),
];

const fn object(spec: Schema, status: Schema) -> [(u32, &'static str, Shape); 3] {
    [METADATA, (2, "spec", Message(spec)), (3, "status", Message(status))]
}

// Parts of many objects.

const TEXTS: Shape = List(&Text);
const LABELS: Shape = Map(&Text);
const AMOUNTS: Shape = Map(&Quantity);
const NAME: Schema = &[(1, "name", Text)];
const METADATA: (u32, &str, Shape) = (1, "metadata", Message(OBJECT_META));

#[rustfmt::skip]
const OBJECT_META: Schema = &[
    (1, "name", Text), (2, "generateName", Text), (3, "namespace", Text), (4, "selfLink", Text), (5, "uid", Text),
    (6, "resourceVersion", Text), (7, "generation", NonZero), (8, "creationTimestamp", Time), (9, "deletionTimestamp", Time),
    (10, "deletionGracePeriodSeconds", Number), (11, "labels", LABELS), (12, "annotations", LABELS),
    (13, "ownerReferences", List(&Message(&[
        (1, "kind", Text), (3, "name", Text), (4, "uid", Text), (5, "apiVersion", Text), (6, "controller", Bool),
        (7, "blockOwnerDeletion", Bool),
    ]))),
    (14, "finalizers", TEXTS),
    (17, "managedFields", List(&Message(&[
        (1, "manager", Text), (2, "operation", Text), (3, "apiVersion", Text), (4, "time", Time), (6, "fieldsType", Text),
        (7, "fieldsV1", Message(&[(1, "raw", Text)])), (8, "subresource", Text),
    ]))),
];

#[rustfmt::skip]
const REFERENCE: Shape = Message(&[
    (1, "kind", Text), (2, "namespace", Text), (3, "name", Text), (4, "uid", Text), (5, "apiVersion", Text),
    (6, "resourceVersion", Text), (7, "fieldPath", Text),
]);

#[rustfmt::skip]
const SELECTOR: Shape = Message(&[
    (1, "matchLabels", LABELS),
    (2, "matchExpressions", List(&Message(&[(1, "key", Text), (2, "operator", Text), (3, "values", TEXTS)]))),
]);

/// The conditions of pods and jobs.
#[rustfmt::skip]
const CONDITIONS: Shape = List(&Message(&[
    (1, "type", Text), (2, "status", Text), (3, "lastProbeTime", Time), (4, "lastTransitionTime", Time), (5, "reason", Text),
    (6, "message", Text), (7, "observedGeneration", NonZero),
]));

/// The conditions of replica sets, stateful sets and daemon sets.
#[rustfmt::skip]
const SET_CONDITIONS: Shape = List(&Message(&[
    (1, "type", Text), (2, "status", Text), (3, "lastTransitionTime", Time), (4, "reason", Text), (5, "message", Text),
]));

const RESOURCES: Shape = Message(&[(1, "limits", AMOUNTS), (2, "requests", AMOUNTS)]);

// Pods.

const POD_TEMPLATE: Shape = Message(&[METADATA, (2, "spec", Message(POD_SPEC))]);

#[rustfmt::skip]
const POD_SPEC: Schema = &[
    (1, "volumes", List(&Message(&[(1, "name", Text), (2, "volumeSource", Inline(VOLUME_SOURCE))]))),
    (2, "containers", CONTAINERS), (3, "restartPolicy", Text), (4, "terminationGracePeriodSeconds", Number),
    (5, "activeDeadlineSeconds", Number), (6, "dnsPolicy", Text), (7, "nodeSelector", LABELS), (8, "serviceAccountName", Text),
    (9, "serviceAccount", Text), (10, "nodeName", Text), (11, "hostNetwork", Flag), (12, "hostPID", Flag), (13, "hostIPC", Flag),
    (14, "securityContext", Message(&[
        (2, "runAsUser", Number), (3, "runAsNonRoot", Bool), (5, "fsGroup", Number), (6, "runAsGroup", Number),
        (10, "seccompProfile", SECCOMP_PROFILE),
    ])),
    (15, "imagePullSecrets", List(&Message(NAME))), (16, "hostname", Text), (17, "subdomain", Text), (18, "affinity", Unknown),
    (19, "schedulerName", Text), (20, "initContainers", CONTAINERS), (21, "automountServiceAccountToken", Bool),
    (22, "tolerations", List(&Message(&[
        (1, "key", Text), (2, "operator", Text), (3, "value", Text), (4, "effect", Text), (5, "tolerationSeconds", Number),
    ]))),
    (24, "priorityClassName", Text), (25, "priority", Number), (29, "runtimeClassName", Text), (30, "enableServiceLinks", Bool),
    (31, "preemptionPolicy", Text),
];

#[rustfmt::skip]
const CONTAINERS: Shape = List(&Message(&[
    (1, "name", Text), (2, "image", Text), (3, "command", TEXTS), (4, "args", TEXTS), (5, "workingDir", Text),
    (6, "ports", List(&Message(&[
        (1, "name", Text), (2, "hostPort", NonZero), (3, "containerPort", Number), (4, "protocol", Text), (5, "hostIP", Text),
    ]))),
    (7, "env", List(&Message(&[
        (1, "name", Text), (2, "value", Text),
        (3, "valueFrom", Message(&[(1, "fieldRef", FIELD), (3, "configMapKeyRef", ONE_KEY), (4, "secretKeyRef", ONE_KEY)])),
    ]))),
    (8, "resources", RESOURCES), (9, "volumeMounts", MOUNTS), (10, "livenessProbe", PROBE), (11, "readinessProbe", PROBE),
    (12, "lifecycle", Unknown), (13, "terminationMessagePath", Text), (14, "imagePullPolicy", Text),
    (15, "securityContext", Message(&[
        (1, "capabilities", Message(&[(1, "add", TEXTS), (2, "drop", TEXTS)])), (2, "privileged", Bool), (4, "runAsUser", Number),
        (5, "runAsNonRoot", Bool), (6, "readOnlyRootFilesystem", Bool), (7, "allowPrivilegeEscalation", Bool),
        (8, "runAsGroup", Number), (11, "seccompProfile", SECCOMP_PROFILE),
    ])),
    (16, "stdin", Flag), (17, "stdinOnce", Flag), (18, "tty", Flag),
    (19, "envFrom", List(&Message(&[(1, "prefix", Text), (2, "configMapRef", ALL_KEYS), (3, "secretRef", ALL_KEYS)]))),
    (20, "terminationMessagePolicy", Text), (22, "startupProbe", PROBE), (24, "restartPolicy", Text),
]));

const SECCOMP_PROFILE: Shape = Message(&[(1, "type", Text), (2, "localhostProfile", Text)]);
const FIELD: Shape = Message(&[(1, "apiVersion", Text), (2, "fieldPath", Text)]);
const SOURCE: (u32, &str, Shape) = (1, "localObjectReference", Inline(NAME));
const ONE_KEY: Shape = Message(&[SOURCE, (2, "key", Text), (3, "optional", Bool)]);
const ALL_KEYS: Shape = Message(&[SOURCE, (2, "optional", Bool)]);
const ITEMS: Shape = List(&Message(&[(1, "key", Text), (2, "path", Text), (3, "mode", Number)]));
const HOST_PATH: Shape = Message(&[(1, "path", Text), (2, "type", Text)]);

#[rustfmt::skip]
const MOUNTS: Shape = List(&Message(&[
    (1, "name", Text), (2, "readOnly", Flag), (3, "mountPath", Text), (4, "subPath", Text), (5, "mountPropagation", Text),
]));

#[rustfmt::skip]
const PROBE: Shape = Message(&[
    (1, "handler", Inline(&[
        (1, "exec", Message(&[(1, "command", TEXTS)])),
        (2, "httpGet", Message(&[(1, "path", Text), (2, "port", IntOrText), (3, "host", Text), (4, "scheme", Text)])),
        (3, "tcpSocket", Message(&[(1, "port", IntOrText), (2, "host", Text)])),
        (4, "grpc", Message(&[(1, "port", Number), (2, "service", Text)])),
    ])),
    (2, "initialDelaySeconds", NonZero), (3, "timeoutSeconds", NonZero), (4, "periodSeconds", NonZero),
    (5, "successThreshold", NonZero), (6, "failureThreshold", NonZero),
]);

#[rustfmt::skip]
const VOLUME_SOURCE: Schema = &[
    (1, "hostPath", HOST_PATH),
    (2, "emptyDir", Message(&[(1, "medium", Text), (2, "sizeLimit", Quantity)])),
    (6, "secret", Message(&[(1, "secretName", Text), (2, "items", ITEMS), (3, "defaultMode", Number), (4, "optional", Bool)])),
    (10, "persistentVolumeClaim", Message(&[(1, "claimName", Text), (2, "readOnly", Flag)])),
    (19, "configMap", Message(&[SOURCE, (2, "items", ITEMS), (3, "defaultMode", Number), (4, "optional", Bool)])),
    (26, "projected", Message(&[
        (1, "sources", List(&Message(&[
            (1, "secret", Message(&[SOURCE, (2, "items", ITEMS)])),
            (2, "downwardAPI", Message(&[(1, "items", List(&Message(&[(1, "path", Text), (2, "fieldRef", FIELD)])))])),
            (3, "configMap", Message(&[SOURCE, (2, "items", ITEMS)])),
            (4, "serviceAccountToken", Message(&[(1, "audience", Text), (2, "expirationSeconds", Number), (3, "path", Text)])),
        ]))),
        (2, "defaultMode", Number),
    ])),
];

#[rustfmt::skip]
const POD_STATUS: Schema = &[
    (1, "phase", Text), (2, "conditions", CONDITIONS), (3, "message", Text), (4, "reason", Text), (5, "hostIP", Text),
    (6, "podIP", Text), (7, "startTime", Time), (8, "containerStatuses", CONTAINER_STATUSES), (9, "qosClass", Text),
    (10, "initContainerStatuses", CONTAINER_STATUSES), (11, "nominatedNodeName", Text), (12, "podIPs", ADDRESSES),
    (16, "hostIPs", ADDRESSES), (17, "observedGeneration", NonZero),
];

const ADDRESSES: Shape = List(&Message(&[(1, "ip", Text)]));

#[rustfmt::skip]
const CONTAINER_STATUSES: Shape = List(&Message(&[
    (1, "name", Text), (2, "state", CONTAINER_STATE), (3, "lastState", CONTAINER_STATE), (4, "ready", Bool),
    (5, "restartCount", Number), (6, "image", Text), (7, "imageID", Text), (8, "containerID", Text), (9, "started", Bool),
    (10, "allocatedResources", AMOUNTS), (11, "resources", RESOURCES),
    (12, "volumeMounts", List(&Message(&[
        (1, "name", Text), (2, "mountPath", Text), (3, "readOnly", Flag), (4, "recursiveReadOnly", Text),
    ]))),
]));

#[rustfmt::skip]
const CONTAINER_STATE: Shape = Message(&[
    (1, "waiting", Message(&[(1, "reason", Text), (2, "message", Text)])),
    (2, "running", Message(&[(1, "startedAt", Time)])),
    (3, "terminated", Message(&[
        (1, "exitCode", Number), (2, "signal", NonZero), (3, "reason", Text), (4, "message", Text), (5, "startedAt", Time),
        (6, "finishedAt", Time), (7, "containerID", Text),
    ])),
]);

// Controllers of pods.

#[rustfmt::skip]
const ROLLOUT: Shape = Message(&[
    (1, "type", Text), (2, "rollingUpdate", Message(&[(1, "maxUnavailable", IntOrText), (2, "maxSurge", IntOrText)])),
]);

#[rustfmt::skip]
const DEPLOYMENT_SPEC: Schema = &[
    (1, "replicas", Number), (2, "selector", SELECTOR), (3, "template", POD_TEMPLATE), (4, "strategy", ROLLOUT),
    (5, "minReadySeconds", NonZero), (6, "revisionHistoryLimit", Number), (7, "paused", Flag), (9, "progressDeadlineSeconds", Number),
];

#[rustfmt::skip]
const DEPLOYMENT_STATUS: Schema = &[
    (1, "observedGeneration", NonZero), (2, "replicas", Number), (3, "updatedReplicas", Number), (4, "availableReplicas", Number),
    (5, "unavailableReplicas", NonZero),
    (6, "conditions", List(&Message(&[
        (1, "type", Text), (2, "status", Text), (4, "reason", Text), (5, "message", Text), (6, "lastUpdateTime", Time),
        (7, "lastTransitionTime", Time),
    ]))),
    (7, "readyReplicas", Number), (8, "collisionCount", Number), (9, "terminatingReplicas", Number),
];

#[rustfmt::skip]
const REPLICA_SET_SPEC: Schema = &[
    (1, "replicas", Number), (2, "selector", SELECTOR), (3, "template", POD_TEMPLATE), (4, "minReadySeconds", NonZero),
];

#[rustfmt::skip]
const REPLICA_SET_STATUS: Schema = &[
    (1, "replicas", Number), (2, "fullyLabeledReplicas", Number), (3, "observedGeneration", NonZero), (4, "readyReplicas", Number),
    (5, "availableReplicas", Number), (6, "conditions", SET_CONDITIONS), (7, "terminatingReplicas", Number),
];

#[rustfmt::skip]
const STATEFUL_SET_SPEC: Schema = &[
    (1, "replicas", Number), (2, "selector", SELECTOR), (3, "template", POD_TEMPLATE),
    (4, "volumeClaimTemplates", List(&Message(CLAIM))), (5, "serviceName", Text), (6, "podManagementPolicy", Text),
    (7, "updateStrategy", Message(&[
        (1, "type", Text), (2, "rollingUpdate", Message(&[(1, "partition", Number), (2, "maxUnavailable", IntOrText)])),
    ])),
    (8, "revisionHistoryLimit", Number), (9, "minReadySeconds", NonZero),
    (10, "persistentVolumeClaimRetentionPolicy", Message(&[(1, "whenDeleted", Text), (2, "whenScaled", Text)])),
];

#[rustfmt::skip]
const STATEFUL_SET_STATUS: Schema = &[
    (1, "observedGeneration", NonZero), (2, "replicas", Number), (3, "readyReplicas", Number), (4, "currentReplicas", Number),
    (5, "updatedReplicas", Number), (6, "currentRevision", Text), (7, "updateRevision", Text), (9, "collisionCount", Number),
    (10, "conditions", SET_CONDITIONS), (11, "availableReplicas", Number),
];

#[rustfmt::skip]
const DAEMON_SET_SPEC: Schema = &[
    (1, "selector", SELECTOR), (2, "template", POD_TEMPLATE), (3, "updateStrategy", ROLLOUT), (4, "minReadySeconds", NonZero),
    (6, "revisionHistoryLimit", Number),
];

#[rustfmt::skip]
const DAEMON_SET_STATUS: Schema = &[
    (1, "currentNumberScheduled", Number), (2, "numberMisscheduled", Number), (3, "desiredNumberScheduled", Number),
    (4, "numberReady", Number), (5, "observedGeneration", NonZero), (6, "updatedNumberScheduled", Number),
    (7, "numberAvailable", Number), (8, "numberUnavailable", NonZero), (9, "collisionCount", Number), (10, "conditions", SET_CONDITIONS),
];

#[rustfmt::skip]
const JOB_SPEC: Schema = &[
    (1, "parallelism", Number), (2, "completions", Number), (3, "activeDeadlineSeconds", Number), (4, "selector", SELECTOR),
    (5, "manualSelector", Bool), (6, "template", POD_TEMPLATE), (7, "backoffLimit", Number), (8, "ttlSecondsAfterFinished", Number),
    (9, "completionMode", Text), (10, "suspend", Bool), (14, "podReplacementPolicy", Text),
];

#[rustfmt::skip]
const JOB_STATUS: Schema = &[
    (1, "conditions", CONDITIONS), (2, "startTime", Time), (3, "completionTime", Time), (4, "active", Number),
    (5, "succeeded", Number), (6, "failed", Number), (9, "ready", Number), (11, "terminating", Number),
];

#[rustfmt::skip]
const CRON_JOB_SPEC: Schema = &[
    (1, "schedule", Text), (2, "startingDeadlineSeconds", Number), (3, "concurrencyPolicy", Text), (4, "suspend", Bool),
    (5, "jobTemplate", Message(&[METADATA, (2, "spec", Message(JOB_SPEC))])), (6, "successfulJobsHistoryLimit", Number),
    (7, "failedJobsHistoryLimit", Number), (8, "timeZone", Text),
];

#[rustfmt::skip]
const CRON_JOB_STATUS: Schema = &[(1, "active", List(&REFERENCE)), (4, "lastScheduleTime", Time), (5, "lastSuccessfulTime", Time)];

// The network.

#[rustfmt::skip]
const SERVICE_SPEC: Schema = &[
    (1, "ports", List(&Message(&[
        (1, "name", Text), (2, "protocol", Text), (3, "port", Number), (4, "targetPort", IntOrText), (5, "nodePort", NonZero),
        (6, "appProtocol", Text),
    ]))),
    (2, "selector", LABELS), (3, "clusterIP", Text), (4, "type", Text), (5, "externalIPs", TEXTS), (7, "sessionAffinity", Text),
    (8, "loadBalancerIP", Text), (10, "externalName", Text), (11, "externalTrafficPolicy", Text), (12, "healthCheckNodePort", NonZero),
    (13, "publishNotReadyAddresses", Flag), (17, "ipFamilyPolicy", Text), (18, "clusterIPs", TEXTS), (19, "ipFamilies", TEXTS),
    (20, "allocateLoadBalancerNodePorts", Bool), (22, "internalTrafficPolicy", Text),
];

#[rustfmt::skip]
const LOAD_BALANCER: (u32, &str, Shape) =
    (1, "loadBalancer", Message(&[(1, "ingress", List(&Message(&[(1, "ip", Text), (2, "hostname", Text)])))]));

#[rustfmt::skip]
const ENDPOINT_SUBSET: Schema = &[
    (1, "addresses", ENDPOINT_ADDRESSES), (2, "notReadyAddresses", ENDPOINT_ADDRESSES),
    (3, "ports", List(&Message(&[(1, "name", Text), (2, "port", Number), (3, "protocol", Text)]))),
];

#[rustfmt::skip]
const ENDPOINT_ADDRESSES: Shape =
    List(&Message(&[(1, "ip", Text), (2, "targetRef", REFERENCE), (3, "hostname", Text), (4, "nodeName", Text)]));

#[rustfmt::skip]
const ENDPOINT_SLICE: Schema = &[
    METADATA,
    (2, "endpoints", List(&Message(&[
        (1, "addresses", TEXTS), (2, "conditions", Message(&[(1, "ready", Bool), (2, "serving", Bool), (3, "terminating", Bool)])),
        (3, "hostname", Text), (4, "targetRef", REFERENCE), (6, "nodeName", Text), (7, "zone", Text),
    ]))),
    (3, "ports", List(&Message(&[(1, "name", Text), (2, "protocol", Text), (3, "port", Number)]))), (4, "addressType", Text),
];

#[rustfmt::skip]
const INGRESS_SPEC: Schema = &[
    (1, "defaultBackend", BACKEND), (2, "tls", List(&Message(&[(1, "hosts", TEXTS), (2, "secretName", Text)]))),
    (3, "rules", List(&Message(&[
        (1, "host", Text),
        (2, "ingressRuleValue", Inline(&[(1, "http", Message(&[
            (1, "paths", List(&Message(&[(1, "path", Text), (2, "backend", BACKEND), (3, "pathType", Text)]))),
        ]))])),
    ]))),
    (4, "ingressClassName", Text),
];

#[rustfmt::skip]
const BACKEND: Shape = Message(&[
    (4, "service", Message(&[(1, "name", Text), (2, "port", Message(&[(1, "name", Text), (2, "number", NonZero)]))])),
]);

// Nodes and volumes.

#[rustfmt::skip]
const NODE_SPEC: Schema = &[
    (1, "podCIDR", Text), (3, "providerID", Text), (4, "unschedulable", Flag),
    (5, "taints", List(&Message(&[(1, "key", Text), (2, "value", Text), (3, "effect", Text), (4, "timeAdded", Time)]))),
    (7, "podCIDRs", TEXTS),
];

#[rustfmt::skip]
const NODE_STATUS: Schema = &[
    (1, "capacity", AMOUNTS), (2, "allocatable", AMOUNTS),
    (4, "conditions", List(&Message(&[
        (1, "type", Text), (2, "status", Text), (3, "lastHeartbeatTime", Time), (4, "lastTransitionTime", Time), (5, "reason", Text),
        (6, "message", Text),
    ]))),
    (5, "addresses", List(&Message(&[(1, "type", Text), (2, "address", Text)]))),
    (6, "daemonEndpoints", Message(&[(1, "kubeletEndpoint", Message(&[(1, "Port", Number)]))])),
    (7, "nodeInfo", Message(&[
        (1, "machineID", Text), (2, "systemUUID", Text), (3, "bootID", Text), (4, "kernelVersion", Text), (5, "osImage", Text),
        (6, "containerRuntimeVersion", Text), (7, "kubeletVersion", Text), (8, "kubeProxyVersion", Text), (9, "operatingSystem", Text),
        (10, "architecture", Text),
    ])),
    (8, "images", List(&Message(&[(1, "names", TEXTS), (2, "sizeBytes", Number)]))), (9, "volumesInUse", TEXTS),
];

#[rustfmt::skip]
const CLAIM: Schema = &object(
    &[
        (1, "accessModes", TEXTS), (2, "resources", RESOURCES), (3, "volumeName", Text), (4, "selector", SELECTOR),
        (5, "storageClassName", Text), (6, "volumeMode", Text),
    ],
    &[(1, "phase", Text), (2, "accessModes", TEXTS), (3, "capacity", AMOUNTS)],
);

#[rustfmt::skip]
const VOLUME_SPEC: Schema = &[
    (1, "capacity", AMOUNTS),
    (2, "persistentVolumeSource", Inline(&[
        (3, "hostPath", HOST_PATH),
        (5, "nfs", Message(&[(1, "server", Text), (2, "path", Text), (3, "readOnly", Flag)])),
        (20, "local", Message(&[(1, "path", Text), (2, "fsType", Text)])),
        (22, "csi", Message(&[
            (1, "driver", Text), (2, "volumeHandle", Text), (3, "readOnly", Flag), (4, "fsType", Text), (5, "volumeAttributes", LABELS),
        ])),
    ])),
    (3, "accessModes", TEXTS), (4, "claimRef", REFERENCE), (5, "persistentVolumeReclaimPolicy", Text), (6, "storageClassName", Text),
    (7, "mountOptions", TEXTS), (8, "volumeMode", Text), (9, "nodeAffinity", Unknown),
];

#[rustfmt::skip]
const VOLUME_STATUS: Schema = &[(1, "phase", Text), (2, "message", Text), (3, "reason", Text), (4, "lastPhaseTransitionTime", Time)];

// Events, leases and permissions.

#[rustfmt::skip]
const EVENT: Schema = &[
    METADATA, (2, "involvedObject", REFERENCE), (3, "reason", Text), (4, "message", Text),
    (5, "source", Message(&[(1, "component", Text), (2, "host", Text)])), (6, "firstTimestamp", Time), (7, "lastTimestamp", Time),
    (8, "count", NonZero), (9, "type", Text), (10, "eventTime", Time),
    (11, "series", Message(&[(1, "count", Number), (2, "lastObservedTime", Time)])), (12, "action", Text), (13, "related", REFERENCE),
    (14, "reportingComponent", Text), (15, "reportingInstance", Text),
];

#[rustfmt::skip]
const LEASE_SPEC: Schema = &[
    (1, "holderIdentity", Text), (2, "leaseDurationSeconds", Number), (3, "acquireTime", Time), (4, "renewTime", Time),
    (5, "leaseTransitions", Number),
];

#[rustfmt::skip]
const SERVICE_ACCOUNT: Schema = &[
    METADATA, (2, "secrets", List(&REFERENCE)), (3, "imagePullSecrets", List(&Message(NAME))), (4, "automountServiceAccountToken", Bool),
];

#[rustfmt::skip]
const ROLE: Schema = &[
    METADATA,
    (2, "rules", List(&Message(&[
        (1, "verbs", TEXTS), (2, "apiGroups", TEXTS), (3, "resources", TEXTS), (4, "resourceNames", TEXTS), (5, "nonResourceURLs", TEXTS),
    ]))),
];

#[rustfmt::skip]
const ROLE_BINDING: Schema = &[
    METADATA, (2, "subjects", List(&Message(&[(1, "kind", Text), (2, "apiGroup", Text), (3, "name", Text), (4, "namespace", Text)]))),
    (3, "roleRef", Message(&[(1, "apiGroup", Text), (2, "kind", Text), (3, "name", Text)])),
];
