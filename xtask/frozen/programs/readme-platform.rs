let space = alluvium_platform::file::disk_space(".".as_ref()).unwrap();
assert!(space.free_bytes <= space.total_bytes);
