//! The names of the most read fields of Kubernetes' objects, by their numbers in its `generated.proto` files.

use Shape::{Bool, List, Map, Message, Text, Time, Unknown};

/// How a field is shown.
#[derive(Clone, Copy, Debug)]
pub(super) enum Shape {
    /// Guessed from the bytes.
    Unknown,
    Text,
    Bool,
    Time,
    /// A map from strings to strings or bytes.
    Map,
    Message(Schema),
    /// A repeated field, which is a list even if it has one element.
    List(&'static Self),
}

/// The number, name and shape of the known fields of a message.
pub(super) type Schema = &'static [(u32, &'static str, Shape)];

const METADATA: (u32, &str, Shape) = (1, "metadata", Message(OBJECT_META));

const OBJECT_META: Schema = &[
    (1, "name", Text),
    (2, "generateName", Text),
    (3, "namespace", Text),
    (4, "selfLink", Text),
    (5, "uid", Text),
    (6, "resourceVersion", Text),
    (7, "generation", Unknown),
    (8, "creationTimestamp", Time),
    (9, "deletionTimestamp", Time),
    (10, "deletionGracePeriodSeconds", Unknown),
    (11, "labels", Map),
    (12, "annotations", Map),
    (13, "ownerReferences", List(&Message(OWNER_REFERENCE))),
    (14, "finalizers", List(&Text)),
    (17, "managedFields", List(&Message(MANAGED_FIELDS))),
];

const OWNER_REFERENCE: Schema = &[
    (1, "kind", Text),
    (3, "name", Text),
    (4, "uid", Text),
    (5, "apiVersion", Text),
    (6, "controller", Bool),
    (7, "blockOwnerDeletion", Bool),
];

const MANAGED_FIELDS: Schema = &[
    (1, "manager", Text),
    (2, "operation", Text),
    (3, "apiVersion", Text),
    (4, "time", Time),
    (6, "fieldsType", Text),
    (7, "fieldsV1", Message(&[(1, "raw", Text)])),
    (8, "subresource", Text),
];

const CONTAINER: Schema = &[
    (1, "name", Text),
    (2, "image", Text),
    (3, "command", List(&Text)),
    (4, "args", List(&Text)),
    (5, "workingDir", Text),
    (6, "ports", List(&Unknown)),
    (7, "env", List(&Message(&[(1, "name", Text), (2, "value", Text), (3, "valueFrom", Unknown)]))),
    (8, "resources", Unknown),
    (9, "volumeMounts", List(&Unknown)),
    (14, "imagePullPolicy", Text),
];

const POD_SPEC: Schema = &[
    (1, "volumes", List(&Unknown)),
    (2, "containers", List(&Message(CONTAINER))),
    (3, "restartPolicy", Text),
    (4, "terminationGracePeriodSeconds", Unknown),
    (6, "dnsPolicy", Text),
    (7, "nodeSelector", Map),
    (8, "serviceAccountName", Text),
    (10, "nodeName", Text),
    (20, "initContainers", List(&Message(CONTAINER))),
];

const POD_STATUS: Schema = &[
    (1, "phase", Text),
    (2, "conditions", List(&Unknown)),
    (3, "message", Text),
    (4, "reason", Text),
    (5, "hostIP", Text),
    (6, "podIP", Text),
    (7, "startTime", Time),
    (8, "containerStatuses", List(&Unknown)),
];

const DEPLOYMENT_SPEC: Schema = &[
    (1, "replicas", Unknown),
    (2, "selector", Message(&[(1, "matchLabels", Map)])),
    (3, "template", Message(&[METADATA, (2, "spec", Message(POD_SPEC))])),
];

const LEASE_SPEC: Schema = &[
    (1, "holderIdentity", Text),
    (2, "leaseDurationSeconds", Unknown),
    (3, "acquireTime", Time),
    (4, "renewTime", Time),
    (5, "leaseTransitions", Unknown),
];

/// The schema of an object of this kind.
pub(super) fn of_kind(kind: &str) -> Schema {
    match kind {
        "ConfigMap" => {
            &[METADATA, (2, "data", Map), (3, "binaryData", Map), (4, "immutable", Bool)]
        }
        "Secret" => &[METADATA, (2, "data", Map), (3, "type", Text), (5, "immutable", Bool)],
        "Lease" => &[METADATA, (2, "spec", Message(LEASE_SPEC))],
        "Pod" => &[METADATA, (2, "spec", Message(POD_SPEC)), (3, "status", Message(POD_STATUS))],
        "Deployment" => &[METADATA, (2, "spec", Message(DEPLOYMENT_SPEC)), (3, "status", Unknown)],
        "CronJob"
        | "DaemonSet"
        | "Ingress"
        | "Job"
        | "Namespace"
        | "Node"
        | "PersistentVolume"
        | "PersistentVolumeClaim"
        | "ReplicaSet"
        | "Service"
        | "StatefulSet" => &[METADATA, (2, "spec", Unknown), (3, "status", Unknown)],
        _ => &[METADATA],
    }
}
