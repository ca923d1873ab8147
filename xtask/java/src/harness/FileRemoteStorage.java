package harness;

import java.io.ByteArrayInputStream;
import java.io.IOException;
import java.io.InputStream;
import java.nio.file.Files;
import java.nio.file.NoSuchFileException;
import java.nio.file.Path;
import java.util.Map;
import java.util.Optional;
import org.apache.kafka.common.utils.Utils;
import org.apache.kafka.server.log.remote.storage.LogSegmentData;
import org.apache.kafka.server.log.remote.storage.RemoteLogSegmentMetadata;
import org.apache.kafka.server.log.remote.storage.RemoteResourceNotFoundException;
import org.apache.kafka.server.log.remote.storage.RemoteStorageException;
import org.apache.kafka.server.log.remote.storage.RemoteStorageManager;

/** A tiered storage plugin that keeps each segment in a directory under {@code rsm.config.dir}. */
public final class FileRemoteStorage implements RemoteStorageManager {
  private Path root;

  @Override
  public void configure(Map<String, ?> config) {
    root = Path.of(config.get("dir").toString());
  }

  @Override
  public Optional<RemoteLogSegmentMetadata.CustomMetadata> copyLogSegmentData(
      RemoteLogSegmentMetadata segment, LogSegmentData data) throws RemoteStorageException {
    try {
      Path dir = Files.createDirectories(dir(segment));
      Files.copy(data.logSegment(), dir.resolve("LOG"));
      Files.copy(data.offsetIndex(), dir.resolve(IndexType.OFFSET.name()));
      Files.copy(data.timeIndex(), dir.resolve(IndexType.TIMESTAMP.name()));
      Files.copy(data.producerSnapshotIndex(), dir.resolve(IndexType.PRODUCER_SNAPSHOT.name()));
      byte[] epochs = Utils.toArray(data.leaderEpochIndex());
      Files.write(dir.resolve(IndexType.LEADER_EPOCH.name()), epochs);
      if (data.transactionIndex().isPresent()) {
        Files.copy(data.transactionIndex().get(), dir.resolve(IndexType.TRANSACTION.name()));
      }
      return Optional.empty();
    } catch (IOException error) {
      throw new RemoteStorageException(error);
    }
  }

  @Override
  public InputStream fetchLogSegment(RemoteLogSegmentMetadata segment, int start)
      throws RemoteStorageException {
    return fetchLogSegment(segment, start, segment.segmentSizeInBytes() - 1);
  }

  @Override
  public InputStream fetchLogSegment(RemoteLogSegmentMetadata segment, int start, int last)
      throws RemoteStorageException {
    return new ByteArrayInputStream(read(segment, "LOG"), start, last - start + 1);
  }

  @Override
  public InputStream fetchIndex(RemoteLogSegmentMetadata segment, IndexType type)
      throws RemoteStorageException {
    return new ByteArrayInputStream(read(segment, type.name()));
  }

  @Override
  public void deleteLogSegmentData(RemoteLogSegmentMetadata segment) throws RemoteStorageException {
    try {
      Utils.delete(dir(segment).toFile());
    } catch (IOException error) {
      throw new RemoteStorageException(error);
    }
  }

  @Override
  public void close() {}

  private Path dir(RemoteLogSegmentMetadata segment) {
    return root.resolve(segment.remoteLogSegmentId().id().toString());
  }

  private byte[] read(RemoteLogSegmentMetadata segment, String name) throws RemoteStorageException {
    try {
      return Files.readAllBytes(dir(segment).resolve(name));
    } catch (NoSuchFileException error) {
      throw new RemoteResourceNotFoundException(error);
    } catch (IOException error) {
      throw new RemoteStorageException(error);
    }
  }
}
