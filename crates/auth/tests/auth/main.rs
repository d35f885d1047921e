//! Tests of the store of users and roles, against a recording of etcd and against a model.

mod etcd;
mod permissions;
