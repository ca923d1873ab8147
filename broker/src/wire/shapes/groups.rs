//! Field layouts of the group requests.

use super::Kind::{Array, Bytes, Struct, Text};
use super::{BOOL, I32, I64, Kind, Shape, TOPIC_PARTITIONS, UUID, always, between, since};

const NAMED_BYTES: Kind = Array(&Struct(&[always(Text), always(Bytes)]));

pub(super) const OFFSET_COMMIT: Shape = Shape {
    flexible_from: 8,
    fields: &[
        always(Text),
        always(I32),
        always(Text),
        since(7, Text),
        between(2, 4, I64),
        always(Array(&Struct(&[
            always(Text),
            always(Array(&Struct(&[always(I32), always(I64), since(6, I32), always(Text)]))),
        ]))),
    ],
};

pub(super) const OFFSET_FETCH: Shape = Shape {
    flexible_from: 6,
    fields: &[
        between(0, 7, Text),
        between(0, 7, TOPIC_PARTITIONS),
        since(
            8,
            Array(&Struct(&[
                always(Text),
                since(9, Text),
                since(9, I32),
                always(TOPIC_PARTITIONS),
            ])),
        ),
        since(7, BOOL),
    ],
};

pub(super) const JOIN_GROUP: Shape = Shape {
    flexible_from: 6,
    fields: &[
        always(Text),
        always(I32),
        since(1, I32),
        always(Text),
        since(5, Text),
        always(Text),
        always(NAMED_BYTES),
        since(8, Text),
    ],
};

pub(super) const HEARTBEAT: Shape =
    Shape { flexible_from: 4, fields: &[always(Text), always(I32), always(Text), since(3, Text)] };

pub(super) const LEAVE_GROUP: Shape = Shape {
    flexible_from: 4,
    fields: &[
        always(Text),
        between(0, 2, Text),
        since(3, Array(&Struct(&[always(Text), always(Text), since(5, Text)]))),
    ],
};

pub(super) const SYNC_GROUP: Shape = Shape {
    flexible_from: 4,
    fields: &[
        always(Text),
        always(I32),
        always(Text),
        since(3, Text),
        since(5, Text),
        since(5, Text),
        always(NAMED_BYTES),
    ],
};

pub(super) const DESCRIBE_GROUPS: Shape =
    Shape { flexible_from: 5, fields: &[always(Array(&Text)), since(3, BOOL)] };

pub(super) const LIST_GROUPS: Shape =
    Shape { flexible_from: 3, fields: &[since(4, Array(&Text)), since(5, Array(&Text))] };

pub(super) const DELETE_GROUPS: Shape = Shape { flexible_from: 2, fields: &[always(Array(&Text))] };

pub(super) const OFFSET_DELETE: Shape =
    Shape { flexible_from: i16::MAX, fields: &[always(Text), always(TOPIC_PARTITIONS)] };

pub(super) const CONSUMER_GROUP_HEARTBEAT: Shape = Shape {
    flexible_from: 0,
    fields: &[
        always(Text),
        always(Text),
        always(I32),
        always(Text),
        always(Text),
        always(I32),
        always(Array(&Text)),
        since(1, Text),
        always(Text),
        always(Array(&Struct(&[always(UUID), always(Array(&I32))]))),
    ],
};

pub(super) const SHARE_GROUP_HEARTBEAT: Shape = Shape {
    flexible_from: 0,
    fields: &[always(Text), always(Text), always(I32), always(Text), always(Array(&Text))],
};
