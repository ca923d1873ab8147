//! The access that a copy inherits from its source.

use std::fs::{self, DirBuilder, File, Metadata, Permissions};
use std::io::{self, ErrorKind};
use std::os::unix::fs::{DirBuilderExt, MetadataExt, PermissionsExt, fchown};
use std::path::Path;

use alluvium_platform::file::{OpenMode, open_without_atime};
use alluvium_platform::reclaim::retry_at;
use rustix::fs::{Mode, OFlags};

/// The owner and the widest permissions of a new file or directory.
///
/// Whatever the source allows, other users get no permission.
///
/// # Examples
///
/// ```
/// use std::os::unix::fs::MetadataExt;
///
/// use alluvium_sparse_index::ownership::{self, FileAccess};
///
/// let log_dir = tempfile::tempdir()?;
/// let (source, copy) = (log_dir.path().join("orders-0"), log_dir.path().join("copy-0"));
/// ownership::create_dir(&source)?;
/// FileAccess::with_mode(0o600).create_file(&source.join("00000000000000000000.log"))?;
///
/// FileAccess::of_partition(&source).create_dir(&copy)?;
/// let segment = ownership::create_new(&copy.join("00000000000000000000.log"))?;
/// assert_eq!(segment.metadata()?.mode() & 0o777, 0o600);
/// # Ok::<(), std::io::Error>(())
/// ```
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[must_use]
pub struct FileAccess {
    /// Without an owner, the parent directory and the umask apply.
    owner: Option<Owner>,
    /// The permission bits of the source, including those of other users.
    bits: u32,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Owner {
    uid: u32,
    gid: u32,
}

impl FileAccess {
    /// The access to a file that is not a copy.
    pub const DEFAULT: Self = Self::with_mode(USER | GROUP);
    /// The access to a copy of an unknown source.
    pub const PRIVATE: Self = Self::with_mode(USER);

    /// Returns the access for a source of which only the mode is known.
    pub const fn with_mode(mode: u32) -> Self {
        Self { owner: None, bits: mode & PERMISSIONS }
    }

    /// Returns the owner, group and mode of a file or directory.
    pub fn of(source: &Metadata) -> Self {
        Self { owner: Some(Owner::of(source)), bits: source.mode() & PERMISSIONS }
    }

    /// Returns the access to the records of a partition: what its directory, its log directory and
    /// all of its segments allow. Returns [`PRIVATE`](Self::PRIVATE) if they cannot be examined.
    pub fn of_partition(dir: &Path) -> Self {
        let read = || {
            let mut access = Self::of(&fs::metadata(dir)?).and(&fs::metadata(parent(dir))?);
            for entry in fs::read_dir(dir)? {
                let path = entry?.path();
                // Retention can delete a segment after the listing.
                if path.extension().is_some_and(|it| it == "log")
                    && let Ok(segment) = fs::metadata(path)
                {
                    access = access.and(&segment);
                }
            }
            io::Result::Ok(access)
        };
        read().unwrap_or(Self::PRIVATE)
    }

    /// Removes the permissions that another source file withholds, or a directory above the source.
    pub fn and(mut self, other: &Metadata) -> Self {
        let everyone = other.mode() & OTHERS;
        let is_same_group = self.owner.is_none_or(|it| it.gid == other.gid());
        let group = if is_same_group { (other.mode() & GROUP) >> 3 } else { everyone };
        let allowed = |granted: u32| match other.is_dir() {
            true if granted & SEARCH != 0 => READ | WRITE | SEARCH,
            false if granted & READ != 0 => granted | SEARCH,
            _ => 0,
        };
        self.bits &= USER | allowed(group) << 3 | allowed(everyone);
        // In a directory of root, the user that writes the segments needs the copy.
        if let Some(owner) = self.owner.as_mut().filter(|it| it.uid == 0 && other.is_file()) {
            owner.uid = other.uid();
        }
        self
    }

    /// Returns the widest mode of a file with this access. Its owner can always reopen it.
    #[must_use]
    pub const fn mode(self) -> u32 {
        (self.bits & GROUP | USER) & READ_WRITE
    }

    /// Returns whether every user can read the source.
    #[must_use]
    pub const fn is_public(self) -> bool {
        self.bits & READ != 0
    }

    /// Creates a file and opens it for reading and writing.
    ///
    /// # Errors
    ///
    /// Fails like [`create_new`](super::create_new).
    pub fn create_file(self, path: &Path) -> io::Result<File> {
        self.create_with_mode(path, self.mode())
    }

    /// Creates the replacement of a file, which stays read-only if that file is.
    pub(super) fn create_replacement(self, path: &Path) -> io::Result<File> {
        self.create_with_mode(path, self.bits & (USER | GROUP) & READ_WRITE)
    }

    fn create_with_mode(self, path: &Path, mode: u32) -> io::Result<File> {
        retry_at(path, || {
            let create = |mode| open_without_atime(path, OpenMode::CreateNew(mode), 0);
            let remove = |_: &io::Error| drop(fs::remove_file(path));
            if let Some(owner) = self.owner {
                // A descriptor that is opened before the group changes would stay valid.
                let file = create(mode & USER)?;
                return owner.apply(&file, |_| mode).inspect_err(remove).map(|()| file);
            }
            let dir = fs::metadata(parent(path))?;
            let file = create(mode & allowed_in(&dir))?;
            if let Some(needed) = user_of(&dir) {
                let usable = |mode| mode | needed & READ_WRITE;
                Owner::of(&dir).apply(&file, usable).inspect_err(remove)?;
            }
            Ok(file)
        })
    }

    /// Creates a directory. The files that are later created in it are no more open than it.
    ///
    /// # Errors
    ///
    /// Fails like [`fs::create_dir`]. If the ownership cannot be set, the directory is removed.
    pub fn create_dir(self, path: &Path) -> io::Result<()> {
        // A trailing slash would make the kernel follow a symlink despite `O_NOFOLLOW`.
        let path = path.components().as_path();
        let mode = self.bits & GROUP | (self.bits & GROUP & READ << 3) >> 2 | USER;
        let adopt = || {
            if let Some(owner) = self.owner {
                return owner.apply(&open_dir(path)?, |_| mode);
            }
            let dir = fs::metadata(parent(path))?;
            let Some(needed) = user_of(&dir) else { return Ok(()) };
            Owner::of(&dir).apply(&open_dir(path)?, |mode| mode | needed)
        };
        retry_at(path, || {
            DirBuilder::new().mode(if self.owner.is_some() { USER } else { mode }).create(path)?;
            adopt().inspect_err(|_| drop(fs::remove_dir(path)))
        })
    }

    /// Gives an existing file or directory this owner, and removes the permissions that this access
    /// lacks. A directory stays writable for a group that may read it.
    ///
    /// # Errors
    ///
    /// Returns the operating system's error, unless the change is not permitted or supported.
    pub fn restrict(self, file: &File) -> io::Result<()> {
        let current = file.metadata()?;
        let is_shared_dir = current.is_dir() && self.bits & READ << 3 != 0;
        let allowed = USER | if is_shared_dir { GROUP } else { self.mode() };
        self.owner.unwrap_or_else(|| Owner::of(&current)).apply(file, |mode| mode & allowed)
    }

    /// Gives a new file this owner and mode, regardless of the umask.
    pub(super) fn assign(self, file: &File) -> io::Result<()> {
        self.owner.map_or(Ok(()), |owner| owner.apply(file, |_| self.mode()))
    }
}

impl Owner {
    fn of(metadata: &Metadata) -> Self {
        Self { uid: metadata.uid(), gid: metadata.gid() }
    }

    /// Sets the owner and group and maps the permission bits, skipping what already matches.
    fn apply(self, file: &File, map: impl FnOnce(u32) -> u32) -> io::Result<()> {
        let current = file.metadata()?;
        // The group is set first, because an unprivileged process may change it but not the owner.
        let has_group =
            current.gid() == self.gid || if_permitted(fchown(file, None, Some(self.gid)))?;
        // The permissions of one group must not pass to another.
        let allowed = if has_group { USER | GROUP } else { USER };
        let bits = map(current.mode() & PERMISSIONS) & allowed;
        if bits != current.mode() & PERMISSIONS {
            // A directory keeps its set-group-ID bit.
            let mode = current.mode() & SPECIAL | bits;
            if_permitted(file.set_permissions(Permissions::from_mode(mode)))?;
        }
        if current.uid() != self.uid {
            if_permitted(fchown(file, Some(self.uid), None))?;
        }
        Ok(())
    }
}

/// Returns the widest mode of a new file in `dir`.
fn allowed_in(dir: &Metadata) -> u32 {
    let is_searchable = dir.mode() & SEARCH << 3 != 0;
    USER | if is_searchable { (dir.mode() | READ << 3) & GROUP } else { 0 }
}

/// Returns the permission bits that the user of `dir` needs, if this process is root and the
/// directory is another user's.
fn user_of(dir: &Metadata) -> Option<u32> {
    let is_shared = dir.mode() & (GROUP | STICKY) == GROUP;
    let needed = if dir.uid() == 0 { is_shared.then_some(USER | GROUP) } else { Some(USER) };
    needed.filter(|_| rustix::process::geteuid().is_root())
}

/// Returns the directory that contains `path`, which is `.` for a bare name.
#[must_use]
pub fn parent(path: &Path) -> &Path {
    path.parent().filter(|parent| !parent.as_os_str().is_empty()).unwrap_or(Path::new("."))
}

fn open_dir(path: &Path) -> io::Result<File> {
    let flags = OFlags::RDONLY | OFlags::DIRECTORY | OFlags::NOFOLLOW | OFlags::CLOEXEC;
    Ok(rustix::fs::open(path, flags, Mode::empty())?.into())
}

/// Returns whether a change was made. Ignores a missing privilege (NFS `root_squash`, dropped
/// capabilities), an id outside the user namespace, and a file system without ownership.
fn if_permitted(result: io::Result<()>) -> io::Result<bool> {
    result.map(|()| true).or_else(|error| match error.kind() {
        ErrorKind::PermissionDenied | ErrorKind::InvalidInput | ErrorKind::Unsupported => Ok(false),
        _ => Err(error),
    })
}

const USER: u32 = 0o700;
const GROUP: u32 = 0o070;
const OTHERS: u32 = 0o007;
const READ: u32 = 0o4;
const WRITE: u32 = 0o2;
const SEARCH: u32 = 0o1;
const READ_WRITE: u32 = 0o666;
const PERMISSIONS: u32 = 0o777;
const STICKY: u32 = 0o1000;
const SPECIAL: u32 = 0o7000;
